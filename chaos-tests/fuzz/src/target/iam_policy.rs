//! Policies in IAM's language: any text from a client that may write the policy of a caller or of a secret.

use std::sync::Arc;

use conclave_access::policy::iam::{
    Actions, Attached, Attachment, Document, Effect, Facts, Profile, Question, Resource, Truth, evaluate,
    suffix_hint,
};
use conclave_kernel::cloud_apis::CloudApis;

use crate::canary::{self, planted};

const NOW_MS: u64 = 1_700_000_000_000;
const ARN: &str = "arn:aws:secretsmanager:us-east-1:123456789012:secret:\u{e9}/a:*-a1B2c3";

pub fn document(input: &[u8]) {
    let Ok(text) = str::from_utf8(input) else { return };
    for attachment in [Attachment::Caller, Attachment::Secret] {
        match Document::parse(&planted(text), attachment) {
            Err(error) => canary::assert_absent(&error),
            Ok(document) => ask(document),
        }
    }
}

/// Evaluates the policy for every action. Knowing less about a request must never allow more, or deny less.
fn ask(document: Document) {
    document.lint(&CloudApis::default(), &|_, _| true);
    document.findings(Some(ARN));

    let (policies, profile) =
        ([Attached { name: "fuzz".into(), document: Arc::new(document) }], Profile::default());
    let resource = Resource {
        arn: Some(ARN.to_owned()),
        region: "us-east-1".to_owned(),
        account: "123456789012".to_owned(),
        tags: [("team".to_owned(), "*".to_owned())].into(),
        ..Resource::default()
    };

    for action in Actions::ALL.iter() {
        let known =
            Question { needs: Actions::of(&[action]), resource: resource.clone(), ..Question::default() };
        let unknown = Question { facts: Facts::unknown(), ..known.clone() };
        suffix_hint(&policies, (&profile, NOW_MS), &known, Effect::Allow);
        let [known, unknown] =
            [&known, &unknown].map(|question| evaluate(&policies, (&profile, NOW_MS), question));
        assert!(unknown.allowed != Truth::Yes || known.allowed == Truth::Yes, "ignorance allows");
        assert!(unknown.denied != Truth::No || known.denied == Truth::No, "ignorance lifts a denial");
    }
}
