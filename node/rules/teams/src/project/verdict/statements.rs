//! Notes the harms of a secret's resource policy: it can deny the secret to a service, or allow it to everybody.

use std::sync::Arc;

use conclave_access::policy::iam::{Attachment, Document, Finding};
use conclave_access::review::principal::caller_of_role;
use conclave_kernel::{Context, Error, MountTable};
use conclave_kv::reading::Readable;
use conclave_kv::references::{self, Rights};
use conclave_system::undo::on_view;

use super::comparison::Comparison;
use crate::project::service_record::Service;
use crate::project::unshared::{Home, Readers};

impl Comparison<'_> {
    /// Compares who may read a secret of an environment, in a change that writes a resource policy.
    pub(super) fn compare_statements(
        &mut self,
        ctx: &mut Context<'_>,
        home: &Home,
        secret: &str,
        [before, after]: [&Readable; 2],
    ) -> Result<(), Error> {
        let Home { project, environment } = home;
        if environment.production && is_public(&after.resource_policy) && !is_public(&before.resource_policy)
        {
            let is_known = references::is_known(&on_view(ctx, self.preview), self.after, secret)?;
            self.exposures.add(is_known.then(|| {
                format!(
                    "This gives production values to a wider audience: the resource policy of {secret} allows it to everybody \
                     who has a token. Name its readers as the Principal"
                )
            }));
        }

        let needed = Vec::from_iter(after.targets.iter().map(|target| target.path.as_str()).chain([secret]));
        let denied = denied_services(&on_view(ctx, self.preview), self.after.table, home, &needed)?;
        if denied.is_empty() {
            return Ok(());
        }

        let denied_before = denied_services(ctx, self.before.table, home, &needed)?;
        for service in denied.into_iter().filter(|service| !denied_before.contains(service)) {
            self.note_service(project, service, "is denied a secret that it needs by a resource policy");
        }
        Ok(())
    }
}

fn is_public(policy: &str) -> bool {
    Document::parse(policy, Attachment::Secret)
        .is_ok_and(|document| document.findings(None).iter().any(|found| matches!(found, Finding::Public(_))))
}

/// Returns the environment's services to which a statement denies one of `secrets`, wherever their requests come from.
fn denied_services<'h>(
    ctx: &Context<'_>,
    table: &MountTable,
    Home { project, environment }: &'h Home,
    secrets: &[&str],
) -> Result<Vec<&'h Service>, Error> {
    let acl = Arc::new(Readers::load(ctx, table, project, environment)?.into_acl());
    let mut denied = Vec::new();
    for service in project.services.iter().filter(|service| service.environment == environment.name) {
        let Some(mount) = service.mount(table) else { continue };
        let caller = caller_of_role(ctx, table, mount, project.service_role(service), Arc::clone(&acl))?;
        for secret in secrets {
            if references::is_certainly_denied(ctx, &Rights { caller: &caller, table }, secret)? {
                denied.push(service);
                break;
            }
        }
    }
    Ok(denied)
}
