//! The ports that a Dockerfile exposes.

use super::bases::expand;
use floe_model::StringMap;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Default)]
struct Stage {
    variables: StringMap,
    ports: BTreeSet<u16>,
}

/// The TCP ports of the last stage, and of the stages that it begins with. Those of a base image are not known.
pub fn exposed_ports(dockerfile: &str) -> BTreeSet<u16> {
    let (mut stages, mut name, mut stage) = (BTreeMap::new(), None::<String>, Stage::default());
    let mut before_first = None;
    let lines: String = dockerfile
        .trim_start_matches('\u{feff}')
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .flat_map(|line| [line.trim_end(), "\n"])
        .collect();
    for line in lines.replace("\\\n", " ").replace(['"', '\''], "").lines() {
        let line = expand(line, &stage.variables);
        let mut words = line.split_whitespace();
        match words.next().unwrap_or_default().to_ascii_uppercase().as_str() {
            "FROM" => {
                let variables: &StringMap = before_first.get_or_insert_with(|| stage.variables.clone());
                stages.extend(name.take().map(|name| (name, stage.clone())));
                let base = words.find(|word| !word.starts_with("--")).and_then(|base| stages.get(&base.to_ascii_lowercase()));
                stage = base.cloned().unwrap_or_else(|| Stage { variables: variables.clone(), ..Stage::default() });
                name = words.nth(1).map(str::to_ascii_lowercase);
            }
            "ARG" | "ENV" => match words.collect::<Vec<_>>().as_slice() {
                [key, value] if !key.contains('=') => drop(stage.variables.insert((*key).to_owned(), (*value).to_owned())),
                pairs => {
                    stage.variables.extend(pairs.iter().filter_map(|pair| pair.split_once('=')).map(|(k, v)| (k.to_owned(), v.to_owned())))
                }
            },
            "EXPOSE" => stage.ports.extend(words.filter_map(|word| word.to_ascii_lowercase().trim_end_matches("/tcp").parse::<u16>().ok())),
            _ => {}
        }
    }
    stage.ports.remove(&0);
    stage.ports
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_tcp_ports_of_the_final_image_count() {
        for (dockerfile, expected) in [
            ("FROM a\nEXPOSE 80/tcp 53/udp \\\r\n  443\r\n# EXPOSE 1", &[80, 443][..]),
            ("\u{feff}FROM a AS build\nEXPOSE 5173\nFROM b\nexpose 80", &[80]),
            ("FROM a AS Base\nENV PORT 3000\nEXPOSE 81\nFROM b AS other\nEXPOSE 82\nFROM --platform=x base\nEXPOSE $PORT", &[81, 3000]),
            ("ARG PORT=8000\nFROM a\nARG PORT\nEXPOSE \"${PORT}\" ${OTHER:-9000} $UNKNOWN 0", &[8000, 9000]),
        ] {
            assert_eq!(Vec::from_iter(super::exposed_ports(dockerfile)), expected, "{dockerfile}");
        }
    }
}
