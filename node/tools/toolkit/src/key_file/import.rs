//! Works out which keys of the files of an import are written. `conclave import` runs this itself, and the server runs it
//! for the console.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Deref;

use conclave_proto::key_name;
use conclave_proto::reference::{Piece, pieces};
use serde_json::{Map, Value};

use super::KeyFile;
use super::destination::Provenance;
use crate::env_file::EnvFile;
use crate::failure::Failure;
use crate::interpolation;

const WHOLE_1PASSWORD: &str = "it is the export of a whole 1Password account. Import one item, as the output of: \
    op item get ITEM --format=json --reveal";

/// One file, or standard input.
pub struct Source {
    pub from: Provenance,
    pub file: KeyFile,
}

impl Source {
    /// Parses a file. `text` is the outcome of reading and decoding it.
    pub fn parse(
        mut from: Provenance,
        text: io::Result<impl Deref<Target = String>>,
    ) -> Result<Self, Failure> {
        let fault = |reason: String| from.fault(&reason);
        if from.shown.ends_with(".1pux") {
            return Err(fault(WHOLE_1PASSWORD.to_owned()));
        }

        let text = text.map_err(|error| fault(format!("it cannot be read: {error}")))?;
        let file = super::parse(&text).map_err(fault)?;
        if file.keys.values.is_empty() {
            return Err(fault("it contains no NAME=value line".to_owned()));
        }
        from.origin.clone_from(&file.origin);
        Ok(Self { from, file })
    }

    /// Returns the keys that the file has a value for. A blank in a template only asks for one.
    pub fn values(&self) -> impl Iterator<Item = (&String, &Value)> {
        let is_template = self.from.name.is_template();
        let all = self.file.keys.values.iter();
        all.filter(move |(name, value)| {
            !(self.file.withheld.contains(*name) || (is_template && *value == ""))
        })
    }

    fn place_of(&self, name: &str) -> String {
        match self.file.line_of(name) {
            Some(line) => format!("line {line} of {}", self.from.shown),
            None => self.from.shown.clone(),
        }
    }
}

/// Refuses files for one destination that give a key different values. A template contradicts only another template.
pub fn check_agreement(sources: &[Source]) -> Result<(), Failure> {
    let mut seen = BTreeMap::new();
    for source in sources {
        for (name, value) in source.values() {
            let (first, first_value) =
                *seen.entry((name, source.from.name.is_template())).or_insert((source, value));
            if first_value != value {
                return Err(Failure::usage(format!(
                    "{} has two different values, in {} and {}: remove the wrong one, or import the files one after the other",
                    key_name::shown(name),
                    first.place_of(name),
                    source.place_of(name)
                )));
            }
        }
    }
    Ok(())
}

/// What an import has to say about its keys.
#[derive(Default)]
pub struct Keys {
    /// Each key that gets a reference, with the key that it refers to.
    pub references: BTreeSet<(String, String)>,
    /// The keys that are left out for want of a value, and that the destination needs.
    pub lacking: BTreeSet<String>,
    pub notes: Vec<String>,
}

impl Keys {
    /// Returns the values to write. `present` has the names of the destination's keys. If `converts` is set, each
    /// `${OTHER}` becomes a reference.
    pub fn collect(
        sources: Vec<Source>,
        present: &BTreeSet<&str>,
        converts: bool,
    ) -> (Map<String, Value>, Self) {
        let mut keys = Self::default();
        let ignored = BTreeSet::from_iter(sources.iter().flat_map(|source| &source.file.ignored));
        keys.note("Left out, because they belong to the program that made the export", ignored);

        let (file, mut wanted) = merge(sources, present);
        let (kept, lacking): (Vec<_>, Vec<_>) = file
            .values
            .keys()
            .filter(|name| !wanted.contains(*name))
            .partition(|name| present.contains(name.as_str()));
        keys.note("These keep their stored values, because the file has only placeholders for them", kept);
        keys.lacking.extend(lacking.into_iter().cloned());

        let converted = interpolation::convert(&file);
        if converts {
            keys.find_references(&converted.values, &mut wanted);
        }

        let written = |names: &[String]| key_name::list(names.iter().filter(|name| wanted.contains(*name)));
        for (reason, names) in converted.kept.iter().map(|(reason, names)| (reason, written(names))) {
            if converts && !names.is_empty() {
                keys.notes.push(format!("Not expanded in {names}: {reason}"));
            }
        }
        for (reason, names) in converted.disputed.iter().map(|(reason, names)| (reason, written(names))) {
            if !names.is_empty() {
                keys.notes.push(format!(
                    "Loaders of .env files disagree on {names}: {reason}. Check that the stored value is what your application got"
                ));
            }
        }

        // Without a reference, the values are written as plain text, which every kind of secret can hold.
        let mut values = file.values;
        if keys.has_references() {
            values = converted.values;
        } else if converts {
            values.extend(converted.values.into_iter().filter(|(name, _)| converted.changed.contains(name)));
        }
        values.retain(|name, _| wanted.contains(name));

        let blank = values.iter().filter(|(name, value)| *value == "" && !present.contains(name.as_str()));
        keys.note("These new keys are empty", blank.map(|(name, _)| name));
        (values, keys)
    }

    /// Notes the references among `values`. A key whose target is lacking is not `wanted`, because it could not be read.
    fn find_references(&mut self, values: &Map<String, Value>, wanted: &mut BTreeSet<String>) {
        for (name, value) in values.iter().filter(|(name, _)| wanted.contains(*name)) {
            for piece in pieces(value.as_str().unwrap_or_default()) {
                if let Piece::Reference(target) = piece {
                    self.references.insert((name.clone(), target.field.to_owned()));
                }
            }
        }

        while let Some((name, _)) =
            self.references.iter().find(|(_, target)| self.lacking.contains(target)).cloned()
        {
            self.references.retain(|(own, _)| *own != name);
            wanted.remove(&name);
            self.lacking.insert(name);
        }
    }

    fn note<'n>(&mut self, text: &str, names: impl IntoIterator<Item = &'n String>) {
        let names = key_name::list(names);
        if !names.is_empty() {
            self.notes.push(format!("{text}: {names}"));
        }
    }

    /// Gives each reference among `values` the path of its target, if that belongs to another secret of the environment.
    /// `home_of` returns the path of the secret that a key belongs to.
    pub fn link_secrets(
        &self,
        values: &mut Map<String, Value>,
        home_of: impl Fn(&str) -> Result<String, Failure>,
    ) -> Result<(), Failure> {
        for (name, target) in &self.references {
            let path = home_of(target)?;
            if path != home_of(name)?
                && let Some(Value::String(text)) = values.get_mut(name)
            {
                *text = text.replace(&format!("${{#{target}}}"), &format!("${{{path}#{target}}}"));
            }
        }
        Ok(())
    }

    pub fn has_references(&self) -> bool {
        !self.references.is_empty()
    }
}

/// Joins the files into one. Also returns the keys to write: those with a value, but from a template only new ones. The
/// other keys stay in the file, so that values can refer to them.
fn merge(mut sources: Vec<Source>, present: &BTreeSet<&str>) -> (EnvFile, BTreeSet<String>) {
    // The first file that has a key gives its value, so templates come last.
    sources.sort_by_key(|source| source.from.name.is_template());
    let offered = |source: &Source| -> BTreeSet<String> {
        let names = source.values().map(|(name, _)| name);
        names
            .filter(|name| !(source.from.name.is_template() && present.contains(name.as_str())))
            .cloned()
            .collect()
    };
    let wanted = BTreeSet::from_iter(sources.iter().flat_map(offered));

    let mut merged = EnvFile::default();
    for mut source in sources {
        for name in wanted.difference(&offered(&source)) {
            source.file.keys.remove(name);
        }
        merged.append(source.file.keys);
    }
    (merged, wanted)
}
