//! The same commands for policies, groups and login methods. Each line is followed by its exit code and a text that it prints.

use super::{Cluster, Shell};

async fn play(shell: &Shell, script: &str) {
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (line, expected) = line.split_once(" => ").unwrap_or((line, "0"));
        let (code, text) = expected.split_once(' ').unwrap_or((expected, ""));
        shell.check(line, code.parse().unwrap(), &[text]).await;
    }
}

const POLICIES: &str = r#"
    for name in one two two; do echo "path \"$name\" { capabilities = [\"read\"] }" | conclave policy write Web -; done
    conclave policy history web => 0 2-3
    conclave read -field=rules sys/policy/WEB version=1 => 0 "one"
    conclave policy read -version=9 web => 2 No value found
    conclave policy diff web => 0 + path "two"
    conclave protect sys/policy/Web; conclave policy delete web => 2 sys/policies/acl/web is protected
    conclave policy read web | conclave write sys/policy/web policy=- ttl=1h => 2 is protected
    conclave unprotect sys/policies/acl/web; conclave policy delete web => 0 trash restore sys/policies/acl/web
    conclave policy rollback -version=1 web => 2 is in the trash
    conclave trash restore sys/policies/acl/web; conclave policy rollback -version=1 web => 0 as version 5
    conclave policy read web | conclave policy write default -; conclave policy rollback -version=0 default => 0 lookup-self
"#;

const GROUPS: &str = r#"
    for name in ann bob; do conclave write -field=id identity/entity name=$name > $name; done
    conclave write -field=id identity/group name=Devs member_entity_ids=$(cat ann),$(cat bob) > devs
    conclave write -field=id identity/group name=admins member_group_ids=@devs > admins
    conclave write identity/group/name/devs member_entity_ids=; conclave delete identity/entity/name/bob
    conclave history rollback -version=1 identity/group/name/Devs => 0 1 of 2 members
    conclave delete identity/group/id/$(cat devs); conclave trash list => 0 group devs
    for path in 'sys/trash/*' identity/group/name/devs identity/group/id/$(cat devs); do echo "path \"$path\" { capabilities = [\"read\", \"update\"] }"; done | conclave policy write lead -
    CONCLAVE_TOKEN=$(conclave token create -field=token -policy=lead) conclave trash restore identity/group/name/devs => 2 needs update on identity/group/id/
    conclave trash restore identity/group/name/devs
    conclave read -field=inherited_group_ids identity/entity/name/ann | grep $(cat admins)
    conclave write -field=id identity/group name=team/a > team; conclave protect identity/group/name/team
    conclave write identity/group/id/$(cat team) name=b => 2 is protected
    conclave history purge identity/group/id/$(cat team) => 2 is protected
"#;

const BACKUPS: &str = r#"
    conclave auth enable approle; conclave write auth/approle/role/app role_id=app
    for id in kept leaked late; do conclave write auth/approle/role/app/custom-secret-id secret_id=$id; done
    conclave secrets enable pki; conclave write pki/root/generate/internal common_name=root key_type=ec ttl=99h
    conclave write pki/roles/any allow_any_name=true key_type=ec ttl=1h
    conclave write -field=serial_number pki/issue/any common_name=a > serial
    conclave operator snapshot save old
    conclave delete -purge identity/group/name/devs; conclave operator snapshot restore -only=identity/group/name/devs old
    conclave read -field=member_entity_ids identity/group/name/devs | grep $(cat ann)
    conclave policy rollback -version=2 web; conclave operator snapshot restore -only=sys/policies/acl old => 0 acl/web differs
    conclave operator snapshot restore -only=sys/policies/acl/web old; conclave policy read web => 0 "one"
    conclave write pki/revoke serial_number=@serial; conclave secrets disable -purge pki; conclave operator snapshot restore -only=pki old
    conclave list pki/certs/revoked | grep $(cat serial)
    conclave write auth/approle/role/app/secret-id/destroy secret_id=leaked; conclave auth disable -purge approle
    conclave operator snapshot restore -only=auth/approle old => 0 secret IDs: 1
    conclave write auth/approle/role/app/secret-id/destroy secret_id=late; conclave auth disable -purge approle
    conclave operator snapshot restore -only=auth/approle old => 0 secret IDs: 2
    conclave write auth/approle/login role_id=app secret_id=kept
    conclave write auth/approle/login role_id=app secret_id=late => 2
    conclave auth disable -purge approle; conclave operator snapshot restore -exact -only=auth/approle old
    conclave write auth/approle/login role_id=app secret_id=leaked
"#;

#[tokio::test]
async fn objects_come_back_from_their_history_the_trash_and_a_backup() {
    let cluster = Cluster::start(1);
    let shell = Shell::new(&cluster, 0, &cluster.root_token);
    for script in [POLICIES, GROUPS, BACKUPS] {
        play(&shell, script).await;
    }
}
