//! Reads lists of templates in Portainer's format, versions 2 and 3, and converts their containers to compose files.
//!
//! **Invariant**: a list is hostile input. A bad entry fails alone, its values never become keys of the compose file, and it
//! gets no path of the host.

use std::collections::BTreeSet;

use acp_wire_api::orchestrator::template::{ApplicationTemplate, TemplateSummary, TemplateVariable};
use serde_json::{Value, json};

use crate::yaml;

/// Maximum number of entries in a list.
const ENTRIES_MAX: usize = 2_000;

/// Maximum lengths of a name, a title and any other text, in characters. The list must fit into one reply.
const NAME_MAX: usize = 24;
const TITLE_MAX: usize = 60;
const DESCRIPTION_MAX: usize = 160;
const NOTE_MAX: usize = 2_000;

/// The first port that is tried for a template that names none, or one that is in use.
const FREE_PORT_MIN: u16 = 8080;

/// Ports of the node that are in use, each with its protocol.
pub type Ports = BTreeSet<(&'static str, u16)>;

/// An entry of a list.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Unique in its list.
    pub name: String,
    fields: Value,
}

/// Returns the entries of a list.
///
/// # Errors
/// Why it is no list of templates.
pub fn read(bytes: &[u8]) -> Result<Vec<Entry>, String> {
    let mut list: Value = serde_json::from_slice(bytes).map_err(|error| format!("it is not JSON ({error})"))?;
    let is_known = ["2", "3"].contains(&text(&list["version"]).as_str());
    let Some(Value::Array(all)) = list.get_mut("templates").filter(|_| is_known).map(Value::take) else {
        return Err("it is no list in Portainer's format, version 2 or 3".to_owned());
    };
    if all.len() > ENTRIES_MAX {
        return Err(format!("it has {} templates; the maximum is {ENTRIES_MAX}", all.len()));
    }
    let mut names = BTreeSet::new();
    Ok(all.into_iter().map(|fields| Entry { name: unique(&text(&fields["title"]), &mut names), fields }).collect())
}

impl Entry {
    /// Returns its row in the list.
    pub fn summary(&self) -> TemplateSummary {
        TemplateSummary {
            name: self.name.clone(),
            title: plain(&self.fields["title"], TITLE_MAX),
            reason: self.convert(&Ports::new()).err().unwrap_or_default(),
            description: plain(&self.fields["description"], DESCRIPTION_MAX),
        }
    }

    /// Returns the address of its compose file, unless it is a single container.
    pub fn url(&self) -> Option<String> {
        let [url, file] = ["url", "stackfile"].map(|field| text(&self.fields["repository"][field]));
        let url = url.trim_end_matches('/').trim_end_matches(".git");
        (self.fields["type"] == 3)
            .then(|| format!("{url}/raw/HEAD/{}", file.trim_start_matches('/').replace(' ', "%20")))
    }

    /// Converts it. If it has a [`Self::url`], the caller adds the compose file.
    ///
    /// # Errors
    /// Why it cannot be deployed.
    pub fn convert(&self, used: &Ports) -> Result<ApplicationTemplate, String> {
        let note = Some(plain(&self.fields["note"], NOTE_MAX)).filter(|note| !note.is_empty());
        let mut template = ApplicationTemplate { notes: note.into_iter().collect(), ..ApplicationTemplate::default() };
        let is_web = |url: String| url.starts_with("https://") || url.starts_with("http://");
        match self.fields["type"].as_u64() {
            _ if self.fields["platform"] == "windows" => return Err("it needs a Windows host".to_owned()),
            Some(1) => template.compose = self.container(&mut template, used.clone())?,
            Some(2) => return Err("it needs Docker Swarm".to_owned()),
            Some(3) if self.url().is_some_and(is_web) => {
                template.variables = self.list("env")?.iter().map(variable).collect()
            }
            Some(3) => return Err("its compose file is not at an HTTP or HTTPS address".to_owned()),
            Some(4) => return Err("it needs Portainer's Edge Agent".to_owned()),
            _ => return Err("it is invalid: type must be 1 or 3".to_owned()),
        }
        Ok(template)
    }

    fn list(&self, field: &str) -> Result<&[Value], String> {
        match &self.fields[field] {
            Value::Null => Ok(&[]),
            Value::Array(all) => Ok(all),
            _ => Err(format!("it is invalid: {field} must be a list")),
        }
    }

    /// Writes the compose file of a single container.
    fn container(&self, template: &mut ApplicationTemplate, mut used: Ports) -> Result<String, String> {
        let field = |name: &str| Some(text(&self.fields[name])).filter(|text| !text.is_empty());
        let image = field("image").ok_or("it is invalid: it has no image")?;
        let image = field("registry").map_or_else(|| image.clone(), |registry| format!("{registry}/{image}"));
        let restart = field("restart_policy").unwrap_or_else(|| "unless-stopped".to_owned());
        let mut lines = vec![format!("image: {}", quoted(&image)), format!("restart: {}", quoted(&restart))];
        lines.extend(["command", "hostname"].iter().filter_map(|key| Some(format!("{key}: {}", quoted(&field(key)?)))));
        for (flag, key) in [("interactive", "stdin_open"), ("interactive", "tty"), ("privileged", "privileged")] {
            lines.extend((self.fields[flag] == true).then(|| format!("{key}: true")));
        }
        if let Some(network) = field("network").filter(|network| !["host", "bridge"].contains(&network.as_str())) {
            template
                .notes
                .push(format!("it gets a network of its own instead of {}", plain(&Value::from(network), 64)));
        }
        if !self.list("devices")?.is_empty() {
            template.notes.push("it gets none of the host's devices that the template names".to_owned());
        }
        let mut section = |key: &str, items: Vec<String>| {
            lines.extend((!items.is_empty()).then(|| format!("{key}:")));
            lines.extend(items.iter().map(|item| format!("  {item}")));
        };
        let is_in_lan = self.fields["network"] == "host";
        let ports =
            self.list("ports")?.iter().filter(|_| !is_in_lan).map(|port| publish(&text(port), &mut used, template));
        section("ports", ports.collect::<Result<_, _>>()?);
        let (mounts, volumes) = self.volumes(template)?;
        section("volumes", mounts);
        section("environment", self.environment(template)?);
        lines.extend(is_in_lan.then(|| "network_mode: host".to_owned()));
        let mut file = format!("services:\n  \"{}\":\n    {}\n", self.name, lines.join("\n    "));
        file.extend((!volumes.is_empty()).then_some("volumes:\n"));
        file.extend(volumes.iter().map(|volume| format!("  \"{volume}\": {{}}\n")));
        Ok(file)
    }

    /// Returns the mounts, and the names of their volumes.
    fn volumes(&self, template: &mut ApplicationTemplate) -> Result<(Vec<String>, BTreeSet<String>), String> {
        let (mut mounts, mut names) = (Vec::new(), BTreeSet::new());
        for volume in self.list("volumes")? {
            let [target, bind] = ["container", "bind"].map(|field| text(&volume[field]).trim().to_owned());
            if bind.ends_with("docker.sock") {
                return Err("it needs Docker's socket, which ACP does not have".to_owned());
            } else if ["/etc/localtime", "/etc/timezone"].contains(&bind.as_str()) {
                continue;
            } else if !target.starts_with('/') {
                return Err("it is invalid: a volume needs an absolute path in container".to_owned());
            } else if !bind.is_empty() {
                let note = format!("{target} is a new, empty volume instead of {bind} of the host");
                template.notes.push(plain(&json!(note), NOTE_MAX));
            }
            let name = unique(&target, &mut names);
            mounts.push(format!("- {{type: volume, source: \"{name}\", target: {}}}", quoted(&target)));
        }
        Ok((mounts, names))
    }

    /// Returns the lines of `environment`. A key without a value takes that of the variable, and is left out if there is none.
    fn environment(&self, template: &mut ApplicationTemplate) -> Result<Vec<String>, String> {
        let (mut lines, mut seen) = (Vec::new(), BTreeSet::new());
        for fields in self.list("env")? {
            let variable = variable(fields);
            let is_word = variable.name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
            if variable.name.is_empty() || !seen.insert(variable.name.clone()) {
                continue;
            } else if !is_word || (fields["preset"] == true && !variable.needs_password) {
                lines.push(format!("{}: {}", json!(variable.name), quoted(&variable.value.unwrap_or_default())));
            } else {
                lines.push(format!("{}:", json!(variable.name)));
                template.variables.push(variable);
            }
        }
        Ok(lines)
    }
}

/// Checks the compose file that a template names. Its bind mounts become volumes when it is deployed.
///
/// # Errors
/// Why it cannot be deployed.
pub fn check_compose(text: &str) -> Result<(), String> {
    let documents = yaml::read(text).map_err(|reason| format!("its compose file is not YAML: {reason}"))?;
    documents
        .iter()
        .find_map(foreign_key)
        .map_or(Ok(()), |key| Err(format!("its key {key} could reach other applications or the host")))
}

/// Finds a key that refers to something that the application does not create itself.
fn foreign_key(document: &Value) -> Option<String> {
    let entries = |section: &str| document[section].as_object().into_iter().flatten();
    let named = ["volumes", "networks", "secrets", "configs"].into_iter().find_map(|section| {
        entries(section).find_map(|(name, entry)| {
            let keys = ["external", "name", "driver_opts", "x-acp"];
            keys.into_iter()
                .find(|key| !entry[key].is_null() && entry[key] != false)
                .map(|key| format!("{section}.{name}.{key}"))
        })
    });
    let of_service = entries("services").find(|(_name, service)| service.to_string().contains("\"x-acp\":"));
    named
        .or_else(|| of_service.map(|(name, _service)| format!("services.{name}.x-acp")))
        .or_else(|| (!document["x-acp"].is_null()).then(|| "x-acp".to_owned()))
}

/// Returns an item of `ports`, with the port of the template if that is free.
fn publish(port: &str, used: &mut Ports, template: &mut ApplicationTemplate) -> Result<String, String> {
    let (numbers, protocol) =
        port.strip_suffix("/udp").map_or((port.trim_end_matches("/tcp"), "tcp"), |rest| (rest, "udp"));
    let (outside, inside) = numbers.rsplit_once(':').unwrap_or(("", numbers));
    let invalid = |_error| "it is invalid: a port must be like 8080:80/tcp".to_owned();
    let inside: u16 = inside.parse().map_err(invalid)?;
    let wanted = Some(outside).filter(|text| !text.is_empty()).map(str::parse::<u16>).transpose().map_err(invalid)?;
    let candidates = wanted.or(Some(inside).filter(|port| *port >= 1024)).into_iter().chain(FREE_PORT_MIN..=u16::MAX);
    let free = candidates.into_iter().find(|port| used.insert((protocol, *port))).ok_or("no port is free")?;
    template
        .notes
        .extend(wanted.filter(|port| *port != free).map(|port| format!("port {port} is in use, so it gets {free}")));
    Ok(format!("- \"{free}:{inside}/{protocol}\""))
}

fn variable(fields: &Value) -> TemplateVariable {
    let (name, choices) = (text(&fields["name"]), fields["select"].as_array().map_or(&[][..], Vec::as_slice));
    let chosen =
        choices.iter().find(|choice| choice["default"] == true).map_or(&fields["default"], |choice| &choice["value"]);
    let value = Some(text(chosen)).filter(|value| !value.is_empty());
    let is_secret =
        ["PASS", "PASSWORD", "PASSWD", "SECRET", "ADMIN_KEY"].iter().any(|end| name.to_uppercase().ends_with(end));
    let needs_password = is_secret && value.is_some() && choices.is_empty();
    let mut parts: Vec<String> = ["label", "description"].iter().map(|field| plain(&fields[field], NOTE_MAX)).collect();
    let meaning = |choice: &Value| {
        let [value, label] = ["value", "text"].map(|field| plain(&choice[field], TITLE_MAX));
        (!label.is_empty() && label != value).then(|| format!("{value}: {label}"))
    };
    parts.extend(choices.iter().filter_map(meaning));
    parts.retain(|part| !part.is_empty() && *part != name);
    let choices = choices.iter().map(|choice| text(&choice["value"])).filter(|value| !value.is_empty()).collect();
    let (description, value) = (parts.join(". "), value.filter(|_| !needs_password));
    TemplateVariable { name, description, value, choices, needs_password }
}

/// Returns a scalar as a text, and an empty one for anything else.
fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(_) | Value::Bool(_) => value.to_string(),
        _ => String::new(),
    }
}

/// Returns a text as a scalar of YAML in which Docker Compose replaces nothing.
fn quoted(text: &str) -> String {
    json!(text.replace('$', "$$")).to_string()
}

/// Removes the tags of HTML and control characters.
fn plain(value: &Value, length_max: usize) -> String {
    let html = text(value);
    let mut pieces = html.split('<');
    let mut all = pieces.next().unwrap_or_default().to_owned();
    pieces.for_each(|piece| all.extend([" ", piece.split_once('>').map_or(piece, |(_tag, rest)| rest)]));
    let all = all.replace(char::is_control, " ").replace("&nbsp;", " ").replace("&amp;", "&");
    all.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(length_max).collect()
}

/// Returns a name of small letters, digits and dashes that is not in `taken`, and adds it.
fn unique(text: &str, taken: &mut BTreeSet<String>) -> String {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let stem: String = words.collect::<Vec<_>>().join("-").to_lowercase().chars().take(NAME_MAX).collect();
    let stem = Some(stem.trim_end_matches('-')).filter(|stem| !stem.is_empty()).unwrap_or("app");
    let mut names = [stem.to_owned()].into_iter().chain((2..).map(|number| format!("{stem}-{number}")));
    names.find(|name| taken.insert(name.clone())).expect("there are more numbers than names")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert(more: &Value, used: &Ports) -> Result<(Value, ApplicationTemplate), String> {
        let mut fields = json!({ "type": 1, "title": "My App", "image": "nginx:1.27" });
        acp_wire_model::merge(&mut fields, more);
        let list = json!({ "version": "3", "templates": [7, fields] }).to_string();
        let template = read(list.as_bytes())?[1].convert(used)?;
        let file = yaml::read(&template.compose)?.pop().unwrap_or_default();
        Ok((file["services"]["my-app"].clone(), template))
    }

    #[test]
    fn a_variable_keeps_its_choices_and_their_labels() {
        let select = serde_json::json!([{"text": "Off", "value": "0"}, {"text": "On", "value": "1", "default": true}]);
        let found = variable(&serde_json::json!({"name": "TLS", "select": select}));
        assert_eq!((found.value.as_deref(), found.description.as_str()), (Some("1"), "0: Off. 1: On"));
        assert_eq!(found.choices, ["0", "1"]);
    }

    #[test]
    fn a_port_is_kept_if_it_is_free() {
        let ports = json!({ "ports": ["80/tcp", "9000:80", "53:53/udp", "3000/tcp"] });
        let (service, template) = convert(&ports, &[("tcp", 9000)].into()).expect("converted");
        assert_eq!(service["ports"], json!(["8080:80/tcp", "8081:80/tcp", "53:53/udp", "3000:3000/tcp"]));
        assert_eq!(template.notes, ["port 9000 is in use, so it gets 8081"]);
    }

    #[test]
    fn a_hostile_template_gets_no_path_no_key_and_no_markup() {
        let hostile = json!({
            "volumes": [{ "container": "/host", "bind": "/" }, { "container": "/etc/localtime", "bind": "/etc/localtime" }],
            "env": [
                { "name": "TEXT", "default": "a$b #c\nprivileged: true", "preset": true },
                { "name": "x\n    privileged", "default": "true" },
                { "name": "ADMIN_PASSWORD", "default": "admin", "preset": true },
            ],
            "note": "<img src=x onerror=alert(1)>\u{1b}help",
        });
        let (service, template) = convert(&hostile, &Ports::new()).expect("converted");
        assert_eq!(service["volumes"], json!([{ "type": "volume", "source": "host", "target": "/host" }]));
        assert_eq!(
            (&service["environment"]["TEXT"], service.get("privileged")),
            (&json!("a$$b #c\nprivileged: true"), None)
        );
        assert_eq!(template.notes[0], "help");
        assert!(matches!(&template.variables[..], [TemplateVariable { value: None, needs_password: true, .. }]));
        assert!(check_compose("volumes: {a: {driver_opts: {o: bind, device: /srv}}}").is_err());
    }

    #[test]
    fn a_compose_file_reaches_nothing_that_exists() {
        for text in [
            "networks: {a: {external: true}}",
            "networks: {a: {name: shop}}",
            "volumes: {a: {name: shop-data}}",
            "volumes: {a: {driver_opts: {device: /}}}",
            "services: {a: {x-acp: {shares: {}}}}",
            "x-base: &base {x-acp: {shares: {}}}\nservices: {a: {<<: *base}}",
        ] {
            assert!(check_compose(text).expect_err(text).contains("could reach"));
        }
        assert_eq!(check_compose("services: {a: {image: b}}\nvolumes: {c: }"), Ok(()));
    }

    #[test]
    fn an_unusable_entry_has_a_reason() {
        for (more, reason) in [
            (json!({ "ports": 80 }), "ports must be a list"),
            (json!({ "type": 2 }), "Swarm"),
            (json!({ "volumes": [{ "container": "/a", "bind": "/var/run/docker.sock" }] }), "socket"),
            (json!({ "type": 3, "repository": { "url": "file:///etc", "stackfile": "passwd" } }), "HTTP"),
        ] {
            assert!(convert(&more, &Ports::new()).expect_err(reason).contains(reason));
        }
    }
}
