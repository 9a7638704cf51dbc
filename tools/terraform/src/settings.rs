//! Finds the cluster and the credentials: in the provider's configuration, the environment, or the context of `acpctl`.

use serde_json::Value;

use crate::{
    acpctl::Acpctl,
    api::{Api, Server},
    value::has_unknown,
};

/// Returns two alternative settings. The one in the configuration wins over the other in the environment.
fn either(config: &Value, names: [&str; 2]) -> Result<[Option<String>; 2], String> {
    let from_env = |name: &str| std::env::var(format!("ACP_{}", name.to_ascii_uppercase())).ok();
    match names.map(|name| config[name].as_str().map(str::to_owned)) {
        [None, None] => Ok(names.map(|name| from_env(name).filter(|text| !text.is_empty()))),
        [Some(_), Some(_)] => Err(format!("set either {} or {}", names[0], names[1])),
        given => Ok(given),
    }
}

/// Returns the client for a configuration.
pub(crate) async fn connect(config: &Value) -> Result<Api, String> {
    if has_unknown(config) {
        return Err("its settings depend on resources that do not exist yet: create them first with -target".into());
    }
    let key = match either(config, ["key", "key_file"])? {
        [None, Some(file)] => {
            Some(std::fs::read_to_string(&file).map_err(|error| format!("cannot read {file}: {error}"))?)
        }
        [key, _] => key,
    };
    match either(config, ["context", "url"])? {
        [None, Some(url)] => from_url(config, &url, key),
        _ if !config["fingerprint"].is_null() || !config["ca_file"].is_null() => {
            Err("fingerprint and ca_file need url, because a context knows its certificates".into())
        }
        [context, _] => from_context(context, key).await,
    }
}

fn from_url(config: &Value, url: &str, key: Option<String>) -> Result<Api, String> {
    let [fingerprint, ca_file] = either(config, ["fingerprint", "ca_file"])?;
    let server = Server::new(url, fingerprint.as_deref(), ca_file.as_deref())?;
    let key = key.ok_or("url needs key_file or key; to get a key: acpctl key create terraform --scope write")?;
    let variables = match url.starts_with("https") {
        true => vec![("ACP_URL", Some(url.to_owned())), ("ACP_FINGERPRINT", fingerprint), ("SSL_CERT_FILE", ca_file)],
        false => vec![("ACP_CONTEXT", Some("local".to_owned()))],
    };
    let variables = variables.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    Api::new(vec![server], &key, Acpctl { variables, key: Some(key.clone()) })
}

async fn from_context(name: Option<String>, key: Option<String>) -> Result<Api, String> {
    let selecting = |name: Option<&str>| Vec::from_iter(name.map(|name| ("ACP_CONTEXT", name.to_owned())));
    let acpctl = Acpctl { variables: selecting(name.as_deref()), key };
    let context = acpctl.run(&["context", "credentials"], "").await;
    let context = context.map_err(|failure| format!("{failure}; to work without a context, set url and key_file"))?;
    let server = |server: &Value| {
        Server::new(
            &format!("https://{}", server["address"].as_str().unwrap_or_default()),
            server["fingerprint"].as_str(),
            None,
        )
    };
    let servers = context["servers"].as_array().into_iter().flatten().map(server).collect::<Result<_, _>>()?;
    // The current context may change during the run.
    let acpctl = Acpctl { variables: selecting(context["context"].as_str()), ..acpctl };
    Api::new(servers, context["secret"].as_str().unwrap_or_default(), acpctl)
}
