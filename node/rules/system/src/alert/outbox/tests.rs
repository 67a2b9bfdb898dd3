use conclave_kernel::credential::Maker;
use conclave_kernel::external_call::ExternalResponse;
use conclave_schema::payload::Payload;

use super::deployment::{Post, Step};
use super::findings::Scope;
use super::*;
use crate::testing::engines::Harness;

const OPS: Queue<'_> = Queue("ops");
const NO_PROJECTS: Projects = Projects {
    parse: |_, _| Err(Error::NotFound),
    show: |_, _| Err(Error::NotFound),
    note_values: |_, _, _, _| Ok(()),
};

fn commit(harness: &mut Harness, plan: impl FnOnce(&mut Context<'_>) -> Result<Option<Txn>, Error>) {
    if let Some(txn) = plan(&mut harness.context()).unwrap() {
        assert!(harness.view.apply(&txn).is_ok());
    }
}

fn add(harness: &mut Harness, name: &str, body: &Value) {
    commit(harness, |ctx| {
        Ok(Some(
            api::write(ctx, NO_PROJECTS, &Maker::default(), name, Payload::new(body.as_object().unwrap()))?
                .txn,
        ))
    });
}

fn with_receiver() -> Harness {
    let mut harness = Harness::new(crate::tests::ENGINES);
    add(&mut harness, "ops", &json!({ "url": "https://hooks.slack.com/services/canary" }));
    harness
}

/// Answers the oldest message, and returns its text.
fn answer(harness: &mut Harness, rejection: Option<&Rejection>) -> Option<String> {
    let waiting = OPS.next(&harness.context(), None).unwrap()?;
    commit(harness, |ctx| OPS.plan_outcome(ctx, Some(waiting.key), rejection));
    waiting.message.body["text"].as_str().map(str::to_owned)
}

fn examine(harness: &mut Harness, found: &[Finding]) {
    harness.now_ms += 1;
    commit(harness, |ctx| findings::plan(ctx, Scope::Health, found, |_| true));
}

#[test]
fn a_finding_is_sent_when_it_is_new_has_come_back_or_has_lasted_a_week() {
    let mut harness = with_receiver();
    let disk = |free: &str| Finding::new("disk", free, "");
    for (found, days, is_sent) in [
        (vec![Finding::new("voters", "", "")], 0, false),
        (vec![disk("9 %")], 0, true),
        (vec![disk("8 %")], 6, false),
        (vec![disk("8 %")], 1, true),
        (vec![], 0, false),
        (vec![disk("8 %")], 0, true),
    ] {
        harness.now_ms += days * DAY_MS;
        examine(&mut harness, &found);
        assert_eq!(answer(&mut harness, None).is_some(), is_sent);
    }
}

#[test]
fn a_failing_job_is_sent_once_and_so_is_its_proven_recovery() {
    let mut harness = with_receiver();
    let failing = [("n1: testing".to_owned(), Finding::new("job-failing", "broken", ""))];
    for (count, works, expected) in [
        (1, false, Some("broken")),
        (0, false, None),
        (1, false, None),
        (0, true, Some("works again: `n1: testing`")),
        (0, true, None),
    ] {
        let failing = failing[..count].iter().cloned().collect();
        commit(&mut harness, |ctx| findings::plan_jobs(ctx, &failing, |_| works));
        let sent = answer(&mut harness, None);
        assert_eq!(sent.is_some(), expected.is_some(), "{sent:?}");
        assert!(sent.unwrap_or_default().contains(expected.unwrap_or_default()));
    }
}

#[test]
fn neither_an_accessor_nor_a_chats_url_is_shown() {
    let mut harness = with_receiver();
    examine(
        &mut harness,
        &[Finding::new("token-expiry", "canary (ci)", "")
            .with_command("conclave token renew -accessor canary")],
    );
    let ctx = harness.context();
    let listed = String::from_utf8(api::list(&ctx, NO_PROJECTS).unwrap().data.unwrap().to_vec()).unwrap();
    assert!(listed.contains(r#""format":"slack""#) && !listed.contains("canary"), "{listed}");
    assert!(!OPS.next(&ctx, None).unwrap().unwrap().message.body.to_string().contains("canary"));
}

#[test]
fn a_failure_is_a_finding_until_the_message_arrives_and_a_lost_message_until_a_test() {
    let mut harness = with_receiver();
    for code in ["first", "second", "third"] {
        examine(&mut harness, &[Finding::new(code, "", "")]);
    }
    for (blame, code, is_finding) in [
        (Some(Blame::Receiver), "first", true),
        (Some(Blame::Unclear), "first", true),
        (None, "first", false),
        (Some(Blame::Message), "second", true),
        (None, "third", true),
    ] {
        let rejection = blame.map(|blame| Rejection { reason: "no".to_owned(), blame, retry_after: None });
        assert!(answer(&mut harness, rejection.as_ref()).unwrap().contains(code));
        assert_eq!(failing(&harness.context()).unwrap().len(), usize::from(is_finding), "{code}");
    }
    commit(&mut harness, |ctx| OPS.plan_outcome(ctx, None, None));
    assert!(failing(&harness.context()).unwrap().is_empty());
}

#[test]
fn a_new_receiver_gets_no_message_of_an_earlier_one_of_its_name() {
    let mut harness = with_receiver();
    examine(&mut harness, &[Finding::new("disk", "", "")]);
    commit(&mut harness, |ctx| Ok(Some(api::delete(ctx, "ops")?.txn)));
    add(&mut harness, "ops", &json!({ "url": "https://other.example/", "topics": "alerts" }));
    examine(&mut harness, &[Finding::new("disk", "", "")]);
    assert_eq!(answer(&mut harness, None), None);
}

#[test]
fn what_users_have_chosen_stays_in_its_code_span_wherever_the_text_is_cut() {
    for chosen in ["", " ", "@all`@all", "<!channel>\n@all", "[a](https://b) @all\\", &"@ä&".repeat(400)] {
        for offset in 0..8 {
            let text = "x".repeat(offset) + &format!("{} and ", quoted(chosen)).repeat(9);
            for (format, field) in
                [(Format::Slack, "text"), (Format::Discord, "content"), (Format::GoogleChat, "text")]
            {
                let body = format.render(&json!({ "text": text }));
                let sent = body[field].as_str().unwrap();
                assert!(sent.len() <= 2_000 && sent.matches('`').count().is_multiple_of(2), "{sent}");
                assert!(sent.split('`').step_by(2).all(|outside| !outside.contains('@')), "{sent}");
                assert!(
                    ["<", "://", "``", "\\`", "\n"].iter().all(|markup| !sent.contains(markup)),
                    "{sent}"
                );
            }
        }
    }
}

#[test]
fn a_notice_names_first_what_is_due_first() {
    let mut harness = with_receiver();
    let findings = Vec::from_iter((1..=20).rev().map(|day| Finding {
        due_ms: Some(day * DAY_MS),
        ..Finding::new("secret-expiry", format!("day {day}"), "").about(day.to_string())
    }));
    examine(&mut harness, &findings);

    let text = answer(&mut harness, None).unwrap();
    assert!(text.contains("`day 1`\n`day 2`\n`day 3`\n`day 4`\n`day 5`\nand 15 more"), "{text}");
}

#[test]
fn a_retired_connector_is_warned_of() {
    let mut harness = with_receiver();
    for (url, warnings) in [("https://a.webhook.office.com/x", 1), ("https://a.logic.azure.com/x", 0)] {
        let plan = api::write(
            &mut harness.context(),
            NO_PROJECTS,
            &Maker::default(),
            "teams",
            Payload::new(json!({ "url": url }).as_object().unwrap()),
        );
        assert_eq!(plan.unwrap().reply.warnings.len(), warnings, "{url}");
    }
}

/// Waits for the next post to `ops` as if it were a deploy hook. Returns `None` once nothing is left to post.
fn next_post(harness: &mut Harness) -> Option<Box<Post>> {
    loop {
        let mut ctx = harness.context();
        let hook = Settings::load(ctx.view, ctx.barrier).unwrap().receiver("ops").unwrap();
        let merge: deployment::Merge = |_, _| Err(Error::NotFound);
        match deployment::plan_step(&mut ctx, Txn::default(), ("ops", &hook), merge, None).unwrap() {
            Step::Rest => return None,
            Step::Wait(pause_ms) => harness.now_ms += pause_ms,
            Step::Commit(txn, post) => {
                assert!(harness.view.apply(&txn).is_ok());
                if post.is_some() {
                    return post;
                }
            }
        }
    }
}

#[test]
fn only_three_posts_may_have_deployed_even_if_their_leaders_die() {
    // `None` is a leader that dies before it records the outcome.
    for (statuses, is_finding) in [
        (&[None, None, None][..], true),
        (&[Some(504), Some(429), Some(503), None, Some(404), Some(302)], true),
        (&[Some(500), None, Some(204)], false),
    ] {
        let mut harness = with_receiver();
        examine(&mut harness, &[Finding::new("disk", "", "")]);
        for status in statuses {
            let post = next_post(&mut harness).unwrap();
            if let Some(status) = *status {
                let result = Ok(ExternalResponse { status, ..ExternalResponse::of_file(Vec::new()) });
                commit(&mut harness, |ctx| post.plan_outcome(ctx, "ops", &result));
            }
        }
        assert!(next_post(&mut harness).is_none(), "{statuses:?}");
        assert_eq!(deployment::finding(&harness.context(), "ops", "", "").unwrap().is_some(), is_finding);
    }
}
