//! OpenBao's `audit "TYPE" "NAME" { options { ... } }` blocks, which have the options of the API.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use conclave_core::audit::Enabled;
use serde_json::Value;

use crate::audit::settings::{DeviceSection, check_device, options};
use crate::config::{Block, ConfigError};

/// `folder`: that of all audit files. Unless it is set, the first file with a whole path chooses it.
pub fn read(
    blocks: Vec<Block>,
    folder: &mut Option<PathBuf>,
    warnings: &mut Vec<String>,
) -> Result<Vec<DeviceSection>, ConfigError> {
    let (mut sections, mut devices) = (Vec::new(), Vec::new());
    for typed in blocks {
        let r#type = typed.label().unwrap_or_default().to_owned();
        for mut block in typed.by_label("path")? {
            let enabled = Enabled {
                accessor: String::new(),
                name: block.label().unwrap_or_default().trim_matches('/').to_owned(),
                r#type: r#type.clone(),
                description: block.text("description")?.unwrap_or_default(),
                options: options_of(&mut block)?,
            };
            // The devices of a file are always those of its node.
            block.flag("local")?;
            let file = enabled.options.get("file_path").or(enabled.options.get("path")).map(Path::new);
            if file.is_some_and(|file| file.starts_with("/dev")) {
                return Err(
                    block.error("options", "the audit log must be kept: name a file, or use a socket")
                );
            }
            if let Some(file) = file.filter(|file| folder.is_none() && file.is_absolute()) {
                *folder = file.parent().map(Path::to_owned);
            }
            let checked =
                options::section(&enabled, folder.as_deref().unwrap_or(Path::new("."))).and_then(|section| {
                    let device = section.clone().complete()?;
                    check_device(&device, &devices).map(|()| (section, device))
                });
            let (section, device) = checked.map_err(|error| block.error("", error.0))?;
            sections.push(section);
            devices.push(device);
            block.finish(warnings);
        }
    }
    Ok(sections)
}

fn options_of(device: &mut Block) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut options = BTreeMap::new();
    for mut block in device.blocks("options")? {
        for key in block.keys() {
            match block.json(&key)? {
                Some(Value::String(text)) => options.insert(key, text),
                Some(value) => options.insert(key, value.to_string()),
                None => None,
            };
        }
    }
    Ok(options)
}
