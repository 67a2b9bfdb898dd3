//! Describes, as text, what offboarding revokes and what it leaves.

use conclave_api::review::{
    Belongings, CredentialCounts, CredentialSummary, CredentialTally, OffboardReport, PersonSummary,
};

use crate::command::access::{expiry_cell, principal_name};
use crate::command::common::pages::cell;
use crate::output::table;
use crate::terminal::{printable, quoted};

/// Maximum number of credentials that a table shows.
const SHOWN_MAX: usize = 200;

/// Describes the logins, the entity and the credentials that offboarding revokes.
pub fn describe_revoked(report: &OffboardReport) -> String {
    let Belongings { person, held, created, .. } = &report.belongings;
    let mut sections = vec![person_table(person)];
    if !held.credentials.is_empty() {
        sections.push(credentials_table(held));
    }
    if report.revoke_created && !created.credentials.is_empty() {
        sections.push("And the credentials that this person has made for others:\n".to_owned());
        sections.push(credentials_table(created));
    }
    sections.join("\n")
}

/// Describes the credentials that stay valid, because only `-revoke-created` would revoke them.
pub fn describe_remaining(belongings: &Belongings) -> Option<String> {
    if belongings.created.credentials.is_empty() {
        return None;
    }
    let table = credentials_table(&belongings.created);
    let entity_id = cell(&belongings.person.entity_id);
    Some(format!(
        "This person has made these for others, and they stay valid:\n\n{table}\n\
         To revoke them: conclave identity offboard -revoke-created {entity_id}\n"
    ))
}

/// Returns a warning if the makers of some credentials are not recorded. `caller` is the ID or name by which
/// the audit logs know the person.
pub fn unknown_makers_warning(belongings: &Belongings, caller: &str) -> Option<String> {
    let problem = match &belongings.without_maker {
        None => "This server does not record who made a credential".to_owned(),
        Some(counts) if counts.is_empty() => return None,
        Some(counts) => format!(
            "Some credentials have no recorded creator, like those of earlier releases ({})",
            counts_text(counts)
        ),
    };
    let caller = quoted(caller);
    Some(format!("{problem}. To see what this person has asked for: conclave audit query -by={caller} '*'"))
}

fn person_table(person: &PersonSummary) -> String {
    let mut rows = Vec::new();
    let mut add = |what: &str, which: String| rows.push([what.to_owned(), which]);
    for user in &person.users {
        add("Login", principal_name(user));
    }
    if !person.blocked_logins.is_empty() {
        let mut mounts = cell(&person.blocked_logins);
        if let Some(Some(entity)) = &person.blocked_by {
            mounts.push_str(&format!(" (by the disabled entity {})", cell(entity)));
        }
        add("Blocked logins", mounts);
    }
    if let Some(id) = &person.entity_id
        && !person.entity_deleted
    {
        let name = cell(&person.entity_name);
        add("Entity", format!("{name} ({}), with its memberships and second factors", cell(id)));
    }
    let more_than = if person.more_tokens { "more than " } else { "" };
    add("Tokens", format!("{more_than}{}, with their leases", person.tokens));
    table::columns(["What", "Which"], &rows)
}

fn credentials_table(tally: &CredentialTally) -> String {
    let rows: Vec<_> = tally.credentials.iter().take(SHOWN_MAX).map(credential_row).collect();
    let mut text = table::columns(["Type", "ID", "For", "Expires"], &rows);
    let shown = rows.len() as u64;
    if shown != tally.total {
        let counts = counts_text(&tally.counts);
        text.push_str(&format!("These are {shown} of {} ({counts}). -format=json has more.\n", tally.total));
    }
    text
}

fn credential_row(credential: &CredentialSummary) -> [String; 4] {
    let CredentialSummary { kind, id, description, mount, expire_time, .. } = credential;
    let purpose = if mount.is_empty() { description.clone() } else { format!("{description} at {mount}") };
    [cell(kind), cell(id), printable(&purpose), expiry_cell(expire_time)]
}

/// Formats counts by kind, such as "lease: 2, token: 5".
fn counts_text(counts: &CredentialCounts) -> String {
    let parts: Vec<_> = counts.iter().map(|(kind, count)| format!("{kind}: {count}")).collect();
    printable(&parts.join(", "))
}
