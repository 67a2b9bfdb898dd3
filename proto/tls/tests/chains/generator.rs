//! Random chains. Each has few kinds of names, from a small stock, so that names and constraints often meet.

use conclave_tls::Usage;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::draft::{Chain, Draft, ENCODINGS, LEAF_KEY};

/// The kind, the bases of constraints, and the names.
const NAMES: [[&str; 3]; 6] = [
    [
        "dns",
        "shop.example|.shop.example|SHOP.example|a.shop.example|example|other.example|",
        "shop.example|a.shop.example|A.Shop.Example|b.a.shop.example|*.shop.example|*.example|myshop.example|other.example|\
         a_b.shop.example|shop.example.",
    ],
    [
        "mail",
        "shop.example|.shop.example|SHOP.example|.example|ann@shop.example|Ann@SHOP.example|",
        "ann@shop.example|Ann@shop.example|ann@SHOP.example|bob@a.shop.example|ann@myshop.example|shop.example|\"ann\"@shop.example",
    ],
    [
        "uri",
        "shop.example|.shop.example|SHOP.example|.example|a.shop.example|",
        "spiffe://shop.example/app|spiffe://a.shop.example|https://Shop.Example:8443/|https://myshop.example/shop.example|\
         spiffe://*.shop.example/app|urn:shop:app|https://10.1.2.3/",
    ],
    [
        "ip",
        "10.0.0.0/8|10.1.2.3/32|10.1.2.3/15|0.0.0.0/0|0.0.0.0/1|127.0.0.0/8|fd00::/8|::/0",
        "10.1.2.3|10.2.0.0|192.0.2.1|fd00::1|2001:db8::1",
    ],
    [
        "dir",
        "O=Shop|O= SHOP |O=~Shop|O=Shop/OU=Web Team|OU=Web Team|O=Other|",
        "O=Shop/CN=x|O=shop|O=Other|O=Shopping",
    ],
    ["other", "shop.example", "ann@shop.example"],
];
const ORGANIZATIONS: &str =
    "O=Shop|O=Shop|O=Shop|O=~shop|O=Shop/OU=web  team|O=Shop/OU=Web Team|O=Other|OU=Web Team/O=Shop";
const PURPOSES: &str = "server,client|server,client|server|client|any|any,code|code|code,client,server";
const ODDITIES: &str = "unknown|unknown|expired|early|v1|policy|inhibit-any|inhibit-mapping|!demand-policy";

struct Generator {
    random: StdRng,
    kinds: [usize; 2],
    /// Chooses the encodings of signature algorithms, which are independent of all else.
    encodings: StdRng,
}

/// A chain, and its drafts for the report.
pub fn chain(seed: u64) -> (Chain, Vec<Draft>) {
    let mut random = StdRng::seed_from_u64(seed);
    let kinds = [random.random_range(0..NAMES.len() - 1), random.random_range(0..NAMES.len())];
    Generator { random, kinds, encodings: StdRng::seed_from_u64(!seed) }.chain()
}

impl Generator {
    fn chain(&mut self) -> (Chain, Vec<Draft>) {
        let usage = if self.chance(50) { Usage::Client } else { Usage::Server };
        let depth: usize = self.pick("1|1|1|2|2|2|2|3|3|4").parse().unwrap();
        let mut drafts: Vec<Draft> = Vec::new();
        for key in 0..depth {
            let subject = match drafts.last() {
                Some(parent) if self.chance(15) => parent.subject.clone(),
                _ => format!("{}/CN=ca {key}", self.pick(ORGANIZATIONS)),
            };
            drafts.push(self.authority(&subject, key));
        }
        drafts.push(self.leaf(usage));
        let mut chain = Chain::of(&drafts, usage);

        // One authority has a second certificate with other limits. Sometimes it is only a namesake.
        let at = self.random.random_range(0..depth);
        let key = if self.chance(80) { at } else { depth };
        let (twin, other) =
            (self.authority(&drafts[at].subject, key), self.authority("CN=other root", depth + 1));
        let renewed = twin.signed_by(if at == 0 { &twin } else { &drafts[at - 1] });
        let place = self.random.random_range(1..=chain.shown.len());
        match self.pick("plain|plain|plain|with root|lower trust|renewed|two trusted|cross|cross only|circle")
        {
            "with root" => chain.shown.insert(place, chain.trusted[0].clone()),
            "lower trust" => chain.trusted = vec![renewed],
            "renewed" => chain.shown.insert(place, renewed),
            "two trusted" => chain.trusted.push(renewed),
            shape @ ("cross" | "cross only" | "circle") => {
                chain.shown.insert(place, twin.signed_by(&other));
                chain.trusted.insert(0, other.signed_by(&other));
                match shape {
                    "cross only" => chain.trusted.truncate(1),
                    "circle" => chain.shown.push(other.signed_by(&twin)),
                    _ => {}
                }
            }
            _ => return (chain, drafts),
        }
        drafts.extend([twin, other]);
        (chain, drafts)
    }

    fn authority(&mut self, subject: &str, key: usize) -> Draft {
        let basic = if self.chance(97) { "ca|ca|ca|ca|ca|ca 0|ca 1|ca 2" } else { "no-ca|ca -1" };
        let lines = [
            (99, self.pick(basic).to_owned()),
            (30, format!("ku {}", self.pick("cert|cert|cert,crl|cert,crl|sign,cert|sign,cert,crl|sign,crl"))),
            (15, format!("eku {}", self.pick(PURPOSES))),
            (45, format!("nc {}", self.names("+|+|-", 1))),
            (8, format!("san dns:ca.shop.example,{}", self.names("", 2))),
        ];
        self.draft(subject, key, &lines)
    }

    fn leaf(&mut self, usage: Usage) -> Draft {
        let mail = self.pick("||||/E=ann@shop.example|/E=bob@other.example");
        let subject = format!(
            "{}/CN={}{mail}",
            self.pick(ORGANIZATIONS),
            self.pick("app|app|a.shop.example|other.example")
        );
        let lines = [
            (40, self.pick("no-ca|no-ca|ca|ca 0").to_owned()),
            (30, format!("ku {}", self.pick("sign|sign|sign,encipher|sign,cert|agree|encipher|cert"))),
            (30, format!("eku {}", self.pick(PURPOSES))),
        ];
        let mut leaf = self.draft(&subject, LEAF_KEY, &lines);
        if usage == Usage::Server {
            // OpenBao checks the name by which it connects.
            leaf.lines.retain(|line| line != "v1");
            leaf.lines.push(format!("san ip:127.0.0.1,{}", self.names("", 2)));
        } else if self.chance(90) {
            leaf.lines.push(format!("san {}", self.names("", 2)));
        }
        leaf
    }

    /// Each line comes with its chance in percent.
    fn draft(&mut self, subject: &str, key: usize, lines: &[(u32, String)]) -> Draft {
        let mut draft = Draft::new(subject, key, "");
        draft.encoding = self.encodings.random_range(0..ENCODINGS);
        for (percent, line) in lines.iter().chain(&[(8, self.pick(ODDITIES).to_owned())]) {
            if self.chance(*percent) {
                let critical =
                    if matches!(line.as_str(), "expired" | "early" | "v1") { "" } else { self.pick("|!") };
                draft.lines.push(format!("{critical}{line}"));
            }
        }
        draft
    }

    fn names(&mut self, signs: &str, column: usize) -> String {
        let names = (0..self.random.random_range(1..=2)).map(|_| {
            let row = NAMES[self.kinds[usize::from(self.chance(25))]];
            format!("{}{}:{}", self.pick(signs), row[0], self.pick(row[column]))
        });
        names.collect::<Vec<_>>().join(",")
    }

    fn pick<'t>(&mut self, choices: &'t str) -> &'t str {
        let choices: Vec<_> = choices.split('|').collect();
        choices[self.random.random_range(0..choices.len())]
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.random.random_ratio(percent, 100)
    }
}
