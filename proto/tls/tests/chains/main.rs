//! Path validation: chosen chains with their errors, and random ones beside OpenSSL and OpenBao.

mod draft;
mod generator;
mod judges;
mod rules;
#[allow(dead_code, reason = "this program has tests of only one suite")]
#[path = "../../../../node/tests/common/suite.rs"]
mod suite;

use std::collections::BTreeMap;

use conclave_tls::{Roots, Usage, Verify};
use draft::{Chain, Draft, LEAF_KEY};
use judges::{OpenBao, bao_command, openssl, pem};
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{ServerName, UnixTime};

/// `CHAINS_SEED` is the seed of the first chain, and `CHAINS_COUNT` their number.
#[test]
fn what_openssl_and_openbao_agree_on_holds_here() {
    if suite::Suite::Basic.is_skipped() {
        return;
    }
    let setting = |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let (first, count) = (setting("CHAINS_SEED", 0), setting("CHAINS_COUNT", 300));
    let (bao, mut tally) = (OpenBao::start(), BTreeMap::<_, u64>::new());
    for seed in first..first + count {
        let (chain, drafts) = generator::chain(seed);
        let verdicts = [chain.verify(), openssl(&chain), bao.verify(&chain)];
        let outcome = match &verdicts {
            [Ok(()), Ok(()), Ok(())] => "all accept",
            [Err(_), Err(_), Err(_)] => "all refuse",
            [Err(why), Ok(()), Ok(())] if is_documented(why, &drafts) => "refused only here, as documented",
            [Err(_), Ok(()), Ok(())] if they_need_different_paths(&chain, &bao) => {
                "refused, and they agree on no path"
            }
            [Err(_), Ok(()), Ok(())] => "WRONG: refused",
            [Ok(()), Err(_), Err(_)] => "WRONG: accepted",
            [Ok(()), Ok(()), Err(_)] => "accepted as by OpenSSL",
            [Ok(()), Err(_), Ok(())] => "accepted as by OpenBao",
            [Err(_), Err(_), Ok(())] => "refused as by OpenSSL",
            [Err(_), Ok(()), Err(_)] => "refused as by OpenBao",
        };
        if verdicts[1..].iter().all(|other| other.is_ok() != verdicts[0].is_ok()) {
            println!(
                "{outcome}: seed {seed}, {:?}\n  {drafts:?}\n  here, OpenSSL, OpenBao: {verdicts:?}",
                chain.usage
            );
        }
        *tally.entry(outcome).or_default() += 1;
    }
    println!("{tally:#?}");
    assert!(!tally.keys().any(|outcome| outcome.starts_with("WRONG")));
    // A judge that always says the same would hide half of the faults.
    assert!(count < 100 || tally["all accept"].min(tally["all refuse"]) > count / 8);
}

#[test]
fn hosts_match_names_as_in_openbao() {
    if suite::Suite::Basic.is_skipped() {
        return;
    }
    for (names, host, is_match) in [
        ("dns:*.vault-internal", "vault-0.vault-internal", true),
        ("dns:*.internal", "Vault.INTERNAL.", true),
        ("dns:*.internal", "internal", false),
        ("dns:*.internal", "a.b.internal", false),
        ("dns:*.internal", "a.internal.example", false),
        ("dns:*", "vault", false),
        ("dns:*.", "vault.", false),
        ("dns:*.*.example", "a.b.example", false),
        ("dns:v*.shop.example", "vault.shop.example", false),
        ("dns:vault.1", "vault.1", true),
        ("dns:*.1", "vault.1", true),
        ("dns:a_b-.example", "a_b-.example", true),
        ("dns:vault", "vault.", true),
        ("dns:127.0.0.1,dns:*.0.0.1", "127.0.0.1", false),
        ("ip:10.1.2.3", "::ffff:10.1.2.3", true),
        ("ip:10.1.2.3", "10.1.2.4", false),
        ("uri:spiffe://vault,mail:ann@vault", "vault", false),
    ] {
        let leaf = Draft::new("CN=vault", LEAF_KEY, &format!("san {names}"));
        let chain = Chain::of(&[Draft::new("CN=root", 0, "ca"), leaf], Usage::Server);
        let verify = Verify::named(Roots::from_pem(pem(&chain.trusted).as_bytes()).unwrap(), host).unwrap();
        let connected_to = "other.example".try_into().unwrap();
        let here = verify.verify_server_cert(&chain.shown[0], &[], &connected_to, &[], UnixTime::now());
        assert_eq!(here.is_ok(), is_match, "{names} for {host}: {here:?}");

        // OpenBao asks for the host in its handshake, and the test's server takes only names that rustls can parse.
        if ServerName::try_from(host).is_ok() {
            let there = bao_command(&chain, host);
            assert_eq!(there.is_ok(), is_match, "{names} for {host} at OpenBao: {there:?}");
        }
    }
}

/// `node/docs/reference/tls.md` has the reasons.
fn is_documented(why: &str, drafts: &[Draft]) -> bool {
    let mut words = drafts.iter().flat_map(|draft| &draft.lines).flat_map(|line| line.split([' ', ',']));
    why.contains("critical requireExplicitPolicy")
        || why.contains(r#"\"@shop.example" cannot be compared"#)
        || why.contains('@') && why.contains("is excluded") && words.any(|word| word == "-mail:")
}

fn they_need_different_paths(chain: &Chain, bao: &OpenBao) -> bool {
    let verdicts: Vec<_> =
        without_one(chain).map(|rest| (openssl(&rest).is_ok(), bao.verify(&rest).is_ok())).collect();
    verdicts.contains(&(true, false)) && verdicts.contains(&(false, true))
}

fn without_one(chain: &Chain) -> impl Iterator<Item = Chain> {
    chain.shown[1..].iter().chain(&chain.trusted).map(|spare| {
        let mut rest = chain.clone();
        rest.shown.retain(|one| one != spare);
        rest.trusted.retain(|one| one != spare);
        rest
    })
}
