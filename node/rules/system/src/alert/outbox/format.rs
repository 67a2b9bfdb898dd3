//! The bodies that the incoming webhooks of chats take, and that of GitHub's `repository_dispatch`.
//!
//! A message's text is plain, except for code spans. Text that users have chosen appears only in code spans, where
//! no chat looks for markup.

use conclave_schema::Choice;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Maximum length of one code span, in characters.
const QUOTED_MAX: usize = 300;
/// Maximum length of a whole text, in bytes. Discord has the lowest limit: 2,000 characters.
const TEXT_BYTES_MAX: usize = 1_990;
const LINK_TITLE: &str = "Open in the console";
const TEAMS_CONNECTORS: &str = "webhook.office.com";
const HOSTS: [(&str, Format); 7] = [
    ("hooks.slack.com", Format::Slack),
    ("discord.com", Format::Discord),
    ("discordapp.com", Format::Discord),
    ("chat.googleapis.com", Format::GoogleChat),
    (TEAMS_CONNECTORS, Format::Teams),
    ("logic.azure.com", Format::Teams),
    ("api.powerplatform.com", Format::Teams),
];

#[derive(Clone, Copy, PartialEq, Eq, Choice, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Format {
    Json,
    Slack,
    Teams,
    Discord,
    #[api(rename = "google-chat")]
    GoogleChat,
    /// Stored only since storage format 11.
    Github,
}

impl Format {
    pub(super) fn of_host(host: &str) -> Option<Self> {
        HOSTS.into_iter().find(|(domain, _)| is_in_domain(host, domain)).map(|(_, format)| format)
    }

    pub(super) fn render(self, body: &Value) -> Value {
        let text = body["text"].as_str().unwrap_or_default();
        let link = body["link"].as_str();
        let link_suffix = match (link, self) {
            (None, _) => String::new(),
            (Some(link), Self::Slack) => format!(" <{link}|{LINK_TITLE}>"),
            (Some(link), _) => format!(" {link}"),
        };
        let linked =
            |text: &str| shorten(text, TEXT_BYTES_MAX.saturating_sub(link_suffix.len())) + &link_suffix;

        match self {
            Self::Json => {
                // Add the link to the text, because a chat behind `sys/requests/webhook` shows only the text.
                let mut body = body.clone();
                body["text"] = format!("{text}{link_suffix}").into();
                body
            }
            Self::Slack => {
                let text = linked(&text.replace('&', "&amp;"));
                // Without `verbatim`, Slack would turn host names into links, and names into mentions.
                let section = json!({ "type": "section", "text": { "type": "mrkdwn", "text": text, "verbatim": true } });
                json!({ "text": text, "blocks": [section], "unfurl_links": false, "unfurl_media": false })
            }
            Self::Teams => {
                let lines = Value::from_iter(shorten(text, TEXT_BYTES_MAX).lines().map(rich_text));
                let mut card = json!({ "type": "AdaptiveCard", "version": "1.2", "body": lines });
                if let Some(link) = link {
                    card["actions"] = json!([{ "type": "Action.OpenUrl", "title": LINK_TITLE, "url": link }]);
                }
                json!({ "type": "message", "attachments": [{ "contentType": "application/vnd.microsoft.card.adaptive", "content": card }] })
            }
            Self::Discord => json!({ "content": linked(text), "allowed_mentions": { "parse": [] } }),
            Self::GoogleChat => json!({ "text": linked(text) }),
            // The entries are left out, because a workflow's log may be public.
            Self::Github => {
                let Value::Object(mut payload) = body["data"].clone() else { return Value::Null };
                payload.retain(|name, _| name == "project" || name == "environments");
                json!({ "event_type": "conclave", "client_payload": payload })
            }
        }
    }
}

pub(super) fn is_retired_connector(host: &str) -> bool {
    is_in_domain(host, TEAMS_CONNECTORS)
}

fn is_in_domain(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Converts a line to a block of an Adaptive Card. Adaptive Cards have no code spans, but a `TextRun` is never read
/// as Markdown.
fn rich_text(line: &str) -> Value {
    let parts = line
        .split('`')
        .zip(["default", "monospace"].into_iter().cycle())
        .filter(|(text, _)| !text.is_empty());
    let runs = parts.map(|(text, font)| json!({ "type": "TextRun", "text": text, "fontType": font }));
    json!({ "type": "RichTextBlock", "inlines": Value::from_iter(runs) })
}

/// Cuts a text to `bytes_max`, and marks the cut. A code span that is cut is closed again.
fn shorten(text: &str, bytes_max: usize) -> String {
    let kept = &text[..text.floor_char_boundary(bytes_max)];
    if kept.len() == text.len() {
        return text.to_owned();
    }
    format!("{kept}…{}", "`".repeat(kept.matches('`').count() % 2))
}

/// Puts a text into a code span that it cannot break out of. URLs, and the angle brackets of links and
/// mentions, are defused.
pub fn quoted(text: &str) -> String {
    let plain = |character: char| match character {
        '`' => '\'',
        '<' => '‹',
        '>' => '›',
        '\\' => '∖',
        character if character.is_control() || character.is_whitespace() => ' ',
        character => character,
    };
    let kept = text.chars().take(QUOTED_MAX).map(plain).collect::<String>().replace("://", "[:]//");
    let end = if text.chars().nth(QUOTED_MAX).is_some() || kept.trim().is_empty() { "…" } else { "" };
    format!("`{}{end}`", kept.trim())
}
