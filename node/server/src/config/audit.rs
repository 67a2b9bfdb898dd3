//! OpenBao's `audit "TYPE" "NAME" { options { ... } }` blocks, which have the options of the API.
//!
//! Many files for Vault have `audit "file" { file_path = ... }`, which Vault ignores. Their authors clearly
//! want the device, so it is enabled here.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use conclave_system::audit::Enabled;
use serde_json::Value;

use crate::audit::settings::{DeviceSection, Stream, check_device, options};
use crate::config::{Block, ConfigError};

/// Reads the devices that the `audit` blocks declare. `folder` is the audit folder. If it is not set yet, it
/// becomes the folder of the first file that has an absolute path.
pub fn read(
    blocks: Vec<Block>,
    folder: &mut Option<PathBuf>,
    warnings: &mut Vec<String>,
) -> Result<Vec<DeviceSection>, ConfigError> {
    let mut sections = Vec::new();
    let mut devices = Vec::new();
    for typed in blocks {
        let r#type = typed.label().unwrap_or_default().to_owned();
        for (mut block, name) in split_devices(typed) {
            let description = block.text("description")?.unwrap_or_default();
            // `local` is accepted and ignored, because devices in a configuration file are always local to
            // its node.
            block.flag("local")?;
            let mut enabled = Enabled {
                accessor: String::new(),
                options: take_options(&mut block, name.is_none())?,
                // Avoid the type as the name, because scripts that were written for Vault go on to enable a
                // device under that name.
                name: name.unwrap_or_else(|| format!("config-{type}")),
                r#type: r#type.clone(),
                description,
                is_limited_by_disk: false,
            };
            let idle = options::remove_idle(&mut enabled, true);
            warnings.extend(idle.iter().map(|warning| block.error("", warning).0));

            let file = enabled.options.get("file_path").or(enabled.options.get("path"));
            let file = file.filter(|file| Stream::named(file).is_none()).map(Path::new);
            if file.is_some_and(|file| file.starts_with("/dev")) {
                return Err(block.error("options", "the audit log must be kept: name a file, or stdout"));
            }

            let parent =
                file.and_then(Path::parent).filter(|parent| *parent != Path::new("")).map(Path::to_owned);
            if folder.is_none() {
                *folder = parent.clone().filter(|parent| parent.is_absolute());
            }

            let section =
                options::section(&enabled, folder.as_deref().unwrap_or(Path::new(".")), parent.as_slice());
            let checked = section.and_then(|section| {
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

/// Returns the additional folders in which audit files may be written. The default is the existing ones among
/// the folders that images, charts and packages reserve for audit logs.
pub fn extra_folders(given: Option<Vec<String>>) -> Vec<PathBuf> {
    if let Some(given) = given {
        return given.iter().filter(|folder| !folder.is_empty()).map(PathBuf::from).collect();
    }

    let usual = |name: &str| [format!("/{name}/logs"), format!("/{name}/audit"), format!("/var/log/{name}")];
    let usual = ["vault", "openbao", "conclave"].into_iter().flat_map(usual);
    usual.map(PathBuf::from).filter(|folder| folder.is_dir()).collect()
}

/// Splits the block of one type into its devices, each with its name if it has one.
fn split_devices(typed: Block) -> Vec<(Block, Option<String>)> {
    let has = |key: &str| typed.keys().iter().any(|own| own == key);
    // Next to `options`, `path` is the device's name. Otherwise it is the path of the file.
    let is_flat = typed.label() == Some("file") && has("path") && !has("options");
    let name = |block: &Block| block.label().map(|name| name.trim_matches('/').to_owned());
    match typed.clone().by_label("path") {
        Ok(blocks) if !is_flat && typed.keys() != ["options"] => {
            blocks.iter().map(|block| (block.clone(), name(block))).collect()
        }
        _ => vec![(typed, None)],
    }
}

/// Collects a device's options as text. If the device `is_unnamed`, its remaining keys are options too.
fn take_options(device: &mut Block, is_unnamed: bool) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut options = BTreeMap::new();
    for mut block in device.blocks("options")? {
        take_keys(&mut block, &mut options)?;
    }

    if is_unnamed {
        take_keys(device, &mut options)?;
        if options.contains_key("file_path") {
            options.remove("path");
        }
    }
    Ok(options)
}

/// Moves the remaining keys of `block` into `options`, as text.
fn take_keys(block: &mut Block, options: &mut BTreeMap<String, String>) -> Result<(), ConfigError> {
    for key in block.keys() {
        let text = match block.json(&key)? {
            Some(Value::String(text)) => text,
            Some(value) => value.to_string(),
            None => continue,
        };
        options.insert(key, text);
    }
    Ok(())
}
