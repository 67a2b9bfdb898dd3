//! Path validation: chosen chains with their errors, and random ones beside OpenSSL and OpenBao.
//!
//! Where OpenSSL 3.0 and OpenBao 2.7 disagree:
//!
//! | case | Conclave | as | reason |
//! |---|---|---|---|
//! | a path length that holds only if self-issued intermediates do not count | refuses | OpenBao | A role admits no more after a move. RFC 5280 would accept. |
//! | a wildcard that covers an excluded host; a URI or mailbox below an excluded host | refuses | OpenBao | An exclusion is read widely. |
//! | a URI or mailbox below a permitted host that has no leading dot | refuses | OpenSSL | RFC 5280 says so. Permit `.shop.example` too. |
//! | a subject or directory name outside the constraints | refuses | OpenSSL | Roles match on the subject. |
//! | only `anyExtendedKeyUsage`; a peer's key usage without `digitalSignature`; a common name outside the DNS constraints | accepts | OpenBao | These keep working after a move. |
//! | critical constraints on directory names or other kinds; a name such as `urn:x` below constraints on other kinds | accepts | OpenSSL | RFC 5280 allows them. OpenBao refuses such a path, so the row above does not apply to it. |
//! | a malformed certificate that the peer sends, and no path needs | refuses | OpenBao | A role admits no more after a move. |
//! | `requireExplicitPolicy` that is not critical | ignores it | OpenSSL | Policies are not evaluated. |
//!
//! Conclave refuses these, though both may accept them:
//!
//! | case | reason |
//! |---|---|
//! | a critical `requireExplicitPolicy` | Policies are not evaluated, and a critical demand must not be ignored. |
//! | a mailbox with quotes, below e-mail constraints | It has many spellings, and could slip past an exclusion. |
//! | an address in the subject that is below an excluded host, or meets an empty exclusion | It is treated like one in `subjectAltName`. |
//! | two paths, each of which only one of them accepts | Each path breaks a rule of the table above. |
//! | small RSA keys | They are too weak. |
//! | a chain that needs more than 32 intermediates, 100 signature checks, or 32 MiB of comparisons of names | The peer must not choose how much work it causes. |
//!
//! A path that only OpenSSL can judge, such as one with critical constraints on directory names, must be the one that
//! OpenSSL tries. Of two current certificates of one authority, it must use the trusted one, or else the first.
//!
//! OpenBao gets clients at its certificate login, and servers as OIDC providers. These are the results of
//! `CHAINS_COUNT=10000 cargo test -p conclave-tls --test chains -- --nocapture`:
//!
//! | OpenSSL 3.0.19 and OpenBao 2.7.2 | Conclave accepts | Conclave refuses |
//! |---|---|---|
//! | both accept | 2,377 | 16, each for a reason above |
//! | both refuse | 0 | 6,064 |
//! | only OpenSSL accepts | 129 | 164 |
//! | only OpenBao accepts | 881 | 369 |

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

/// This file's first comment has the reasons.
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
