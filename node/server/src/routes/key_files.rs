//! `sys/key-files`: reads and writes files of keys for a client that lacks the command line's code, such as the console.
//!
//! The handlers only convert what the caller sends, so they need no policy. No error contains a value.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_kv::WipedValue;
use conclave_proto::{key_name, text_file};
use conclave_schema::payload::Payload;
use conclave_schema::{Object, Request, Response, Value};
use conclave_teams::Actor;
use conclave_teams::project::Project;
use conclave_teams::project::api::visible_environments;
use conclave_teams::project::unshared::Home;
use conclave_toolkit::env_file;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::key_file::destination::{Environments, Provenance};
use conclave_toolkit::key_file::import::{Keys, Source, check_agreement};
use conclave_toolkit::key_file::{self, KeyFile};
use zeroize::Zeroizing;

const FILES_MAX: usize = 32;
/// Maximum size of all files of one request, which is the size of the largest secret.
const BYTES_MAX: usize = 1024 * 1024;
/// Number of bytes that take as long to parse as one record takes to read.
const BYTES_PER_STEP: usize = 16;
/// A file with one of these words in its name is always parsed. Any other may be a single value, such as a certificate.
const KEY_FILE_WORDS: [&str; 9] =
    ["env", "json", "yaml", "yml", "toml", "ini", "properties", "tfvars", "1pux"];

#[derive(Request)]
pub struct PlaceKeyFiles<'a> {
    /// For each file: its `name`, and its `content` in base64.
    #[api(required, kind = Objects)]
    files: Option<&'a Value>,
    /// The project that gets the files.
    #[api(required)]
    project: String,
    /// The environment for a file whose name mentions none. Default: such a file gets no environment.
    default_environment: String,
}

#[derive(Response)]
pub struct KeyFilePlaces {
    /// One item for each file, in the order of the request.
    files: Vec<KeyFilePlace>,
}

#[derive(Response)]
pub struct KeyFilePlace {
    /// The environment that an import would choose. Null if the file's name leaves a doubt, or the file does not fit there.
    environment: Option<String>,
    /// The environments that the file may go to.
    fitting: Vec<String>,
    /// Why the file cannot be imported at all.
    problem: Option<String>,
}

#[derive(Request)]
pub struct ReadKeyFiles<'a> {
    /// For each file: its `name`, and its `content` in base64. At most 1 MiB together.
    #[api(required, kind = Objects)]
    files: Option<&'a Value>,
    /// The secret that gets the keys. A file for production is refused for another environment, and the reverse.
    path: String,
    /// The keys that the secret has. A template replaces none of them.
    #[api(paths)]
    present: Vec<String>,
    /// Turn each `${OTHER}` into a reference.
    references: bool,
    /// For the keys that belong to another secret than `path`: that secret's path, which references to them then name.
    homes: BTreeMap<String, String>,
    /// The files are `.env` text from an editor, whose values count even if they look like placeholders or links.
    plain: bool,
}

#[derive(Response)]
pub struct KeyFileValues {
    /// The keys and values to write.
    values: Object,
    /// Whether the values must be written with references.
    references: bool,
}

#[derive(Request)]
pub struct WriteKeyFile {
    /// The keys and values, as the text of a JSON object.
    #[api(required, bytes_max = BYTES_MAX)]
    json: Zeroizing<String>,
}

#[derive(Response)]
pub struct KeyFileText {
    text: String,
}

/// One item of `files`.
#[derive(Request)]
struct SentFile {
    name: String,
    content: Zeroizing<String>,
}

pub fn place(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    payload: Payload<'_, PlaceKeyFiles>,
) -> Result<Plan<KeyFilePlaces>, Error> {
    let asked = payload.parse()?;
    let project = Project::find(ctx, &asked.project)?;
    let environments =
        Environments(project.map(|found| visible_environments(actor, &found.value)).unwrap_or_default());

    let place = |source: Result<Source, Failure>| match source {
        Ok(Source { from, .. }) => {
            let names = environments.0.iter().map(|one| one.name.clone());
            let fitting = Vec::from_iter(names.filter(|name| environments.check(&from, name).is_ok()));
            let chosen = environments.choose(&from, &asked.default_environment);
            KeyFilePlace { environment: chosen.filter(|name| fitting.contains(name)), fitting, problem: None }
        }
        Err(failure) => {
            KeyFilePlace { environment: None, fitting: Vec::new(), problem: Some(failure.to_string()) }
        }
    };
    let files = parse_files(ctx, asked.files, parse_file)?.into_iter().map(place).collect();
    Ok(Reply::of(&KeyFilePlaces { files }).into())
}

pub fn read(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    payload: Payload<'_, ReadKeyFiles>,
) -> Result<Plan<KeyFileValues>, Error> {
    let asked = payload.parse()?;
    let parse = if asked.plain { parse_plain } else { parse_file };
    let sources = Result::<Vec<_>, _>::from_iter(parse_files(ctx, asked.files, parse)?).map_err(invalid)?;
    check_agreement(&sources).map_err(invalid)?;

    // Outside the caller's projects, the words of the path say whether it is production.
    let mut environments = Environments::default();
    let mut destination = asked.path.trim_matches('/').to_owned();
    if let Some(Home { project, environment }) = Home::find(ctx, actor.mounts, &destination)? {
        environments = Environments(visible_environments(actor, &project));
        if !environments.0.is_empty() {
            destination = environment.name;
        }
    }
    for Source { from, .. } in &sources {
        environments.check(from, &destination).map_err(|misfit| invalid(from.fault(&misfit)))?;
    }

    let present = BTreeSet::from_iter(asked.present.iter().map(String::as_str));
    let (mut values, keys) = Keys::collect(sources, &present, asked.references);
    keys.link_secrets(&mut values, |key| Ok(asked.homes.get(key).unwrap_or(&asked.path).clone()))
        .map_err(invalid)?;
    let read = KeyFileValues { values, references: keys.has_references() };
    let mut reply = Reply { warnings: keys.notes, ..Reply::of(&read) };
    drop(WipedValue(read.values.into()));
    if !keys.lacking.is_empty() {
        reply.warnings.push(format!(
            "Left out, because the file has no value for them or for a key that they refer to: {}",
            key_name::list(&keys.lacking)
        ));
    }
    Ok(reply.into())
}

pub fn write(
    ctx: &mut Context<'_>,
    _: &Actor<'_>,
    payload: Payload<'_, WriteKeyFile>,
) -> Result<Plan<KeyFileText>, Error> {
    let json = payload.parse()?.json;
    ctx.view.spend(json.len() / BYTES_PER_STEP)?;
    let fields = WipedValue(serde_json::from_str(&json).unwrap_or_default());
    let fields =
        fields.0.as_object().ok_or_else(|| Error::invalid("json must be the text of a JSON object"))?;

    let file = KeyFileText { text: env_file::print(fields).map_err(invalid)? };
    let reply = Reply { warnings: Vec::from_iter(env_file::portability_warning(fields)), ..Reply::of(&file) };
    drop(Zeroizing::new(file.text));
    Ok(reply.into())
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of map_err")]
fn invalid(failure: Failure) -> Error {
    Error::invalid(failure.to_string())
}

/// Parses each item of `files`. The outer error is about the request, and an inner one about one file.
fn parse_files(
    ctx: &Context<'_>,
    files: Option<&Value>,
    parse: fn(&str, &[u8]) -> Result<Source, Failure>,
) -> Result<Vec<Result<Source, Failure>>, Error> {
    let malformed = || {
        Error::invalid(format!(
            "files must be a list of 1 to {FILES_MAX} objects, each with a name and a content in base64"
        ))
    };
    let items = files.and_then(Value::as_array).filter(|items| (1..=FILES_MAX).contains(&items.len()));

    let mut sources = Vec::new();
    let mut total_bytes = 0;
    for item in items.ok_or_else(malformed)? {
        let SentFile { name, content } = SentFile::parse(item.as_object().ok_or_else(malformed)?)?;
        let bytes = Zeroizing::new(STANDARD.decode(content.as_bytes()).map_err(|_| malformed())?);
        total_bytes += name.len() + bytes.len();
        if total_bytes > BYTES_MAX {
            return Err(Error::TooLarge(format!(
                "the files have more than {} MiB together",
                BYTES_MAX >> 20
            )));
        }
        ctx.view.spend(bytes.len() / BYTES_PER_STEP)?;
        sources.push(parse(&key_name::visible(&name), &bytes));
    }
    Ok(sources)
}

fn parse_plain(name: &str, bytes: &[u8]) -> Result<Source, Failure> {
    let from = Provenance::named(name);
    let text = text_file::decode(bytes).map_err(|error| from.fault(&error.to_string()))?;
    key_file::check_cost(&text).map_err(|reason| from.fault(&reason))?;
    let mut file = KeyFile::default();
    file.keys = env_file::parse(&text)?;
    Ok(Source { from, file })
}

fn parse_file(name: &str, bytes: &[u8]) -> Result<Source, Failure> {
    let text = text_file::decode(bytes);
    let Ok(whole) = text.as_ref().cloned() else { return Source::parse(Provenance::named(name), text) };
    let from = Provenance::named(name);
    let parsed = match key_file::check_cost(&whole) {
        Ok(()) => Source::parse(from, text),
        Err(reason) => Err(from.fault(&reason)),
    };

    // A single line with an equals sign may be a token in base64, which must not become the name of a key.
    let is_key_file = name.to_lowercase().split('.').any(|word| KEY_FILE_WORDS.contains(&word));
    if is_key_file || parsed.as_ref().is_ok_and(|source| source.file.keys.values.len() > 1) {
        return parsed;
    }
    let mut file = KeyFile::default();
    file.keys.values.insert(name.to_owned(), whole.as_str().into());
    Ok(Source { from: Provenance::named(name), file })
}
