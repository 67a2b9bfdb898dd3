//! Every relative link in a Markdown file leads to a file that exists, and to a heading that it has.

use std::path::Path;

use crate::{assert_clean, files, read, root};

#[test]
fn links_in_documents_resolve() {
    let mut all = Vec::new();
    for path in files().iter().filter(|path| path.extension().is_some_and(|extension| extension == "md")) {
        let folder = root().join(path.parent().unwrap_or(Path::new("")));
        let open = |target: &str| {
            let target = folder.join(target);
            // A folder or a picture has no headings.
            target.exists().then(|| std::fs::read_to_string(target).unwrap_or_default())
        };
        let broken = broken_links(&read(path), &open);
        all.extend(broken.iter().map(|link| format!("{}: the link to {link} leads nowhere", path.display())));
    }
    assert_clean(&all);
}

/// `open` returns the text of a link's target, if that exists.
fn broken_links(page: &str, open: &dyn Fn(&str) -> Option<String>) -> Vec<String> {
    let prose = prose_lines(page).flat_map(|line| line.split('`').step_by(2));
    let links = prose.flat_map(|text| text.split("](").skip(1)).filter_map(|rest| rest.split(')').next());
    let resolves = |link: &str| {
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if file.is_empty() { Some(page.to_owned()) } else { open(file) };
        target.is_some_and(|text| anchor.is_empty() || anchors(&text).any(|known| known == anchor))
    };
    links.filter(|link| !link.contains("://") && !resolves(link)).map(str::to_owned).collect()
}

/// The lines outside of code blocks.
fn prose_lines(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").step_by(2).flat_map(str::lines)
}

/// The anchors of the headings, as GitHub and GitLab make them.
fn anchors(page: &str) -> impl Iterator<Item = String> {
    prose_lines(page).filter(|line| line.starts_with('#')).map(|line| {
        let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        heading.chars().filter(|sign| sign.is_alphanumeric() || "-_".contains(*sign)).collect()
    })
}

#[test]
fn missing_files_and_headings_are_found() {
    let open =
        |file: &str| (file == "a.md").then(|| "## The `run` command\n```sh\n# comment\n```".to_owned());
    let page = "# Top\n[1](a.md#the-run-command) [2](#top) [3](https://example.com) `[4](code)`\n\
                [`5`](b.md) [6](a.md#comment) [7](#bottom)";
    assert_eq!(broken_links(page, &open), ["b.md", "a.md#comment", "#bottom"]);
}
