//! Removes from the result of a job what its reader may not see. Jobs need only the scope `read`.

use acp_io_daemon::Caller;
use acp_wire_api::{Scope, principal::Principal};
use acp_wire_model::{
    Kind,
    job::Job,
    project::{DEFAULT, suffix},
    resource::conceal,
};
use serde_json::Value;

/// Outputs that come from a guest. They need the scope `operate`, like its log and its screen.
const GUEST_OUTPUTS: [&str; 2] = ["log", "screenshot"];

/// Output with the spec of a system.
const SPEC_OUTPUT: &str = "spec";

/// Returns the job as this caller may see it.
pub(crate) fn shown_to(caller: &Caller, job: Job) -> Job {
    // The members of the local group can read the logs of guests as files.
    let sees_guest = caller.principal().is_none_or(|principal| may_operate(principal, &job.object_name))
        || job.actor.as_ref().is_some_and(|actor| *actor == caller.actor());
    Job { result: job.result.map(|result| filtered(result, sees_guest)), ..job }
}

fn may_operate(principal: &Principal, object: &str) -> bool {
    let scope = match &principal.rights {
        Some(rights) => rights.projects.get(suffix(object).unwrap_or(DEFAULT)).max(rights.systems.get(object)).copied(),
        None => principal.scope,
    };
    scope >= Some(Scope::Operate)
}

fn filtered(mut result: Value, sees_guest: bool) -> Value {
    if let Some(outputs) = result.as_object_mut() {
        outputs.retain(|key, _output| sees_guest || !GUEST_OUTPUTS.contains(&key.as_str()));
        outputs.get_mut(SPEC_OUTPUT).into_iter().for_each(|spec| conceal(Kind::System, spec));
    }
    result
}

#[cfg(test)]
mod tests {
    use acp_wire_api::principal::PrincipalKind;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_output_of_a_guest_needs_the_scope_operate_in_its_project() {
        let rights = json!({ "cluster": "read", "projects": { "default": "read", "shop": "operate" }, "systems": {} });
        let rights = Some(serde_json::from_value(rights).expect("rights"));
        let tom = Principal { scope: Some(Scope::Operate), rights, ..Principal::of_kind(PrincipalKind::User) };
        assert_eq!(["web.shop", "web", "web.bank"].map(|name| may_operate(&tom, name)), [true, false, false]);
        assert!(may_operate(&Principal { scope: Some(Scope::Admin), rights: None, ..tom }, "web"));
    }

    #[test]
    fn a_reader_gets_no_log_screenshot_or_secret_from_a_job() {
        let spec = |value: &str| json!({ "container": { "env": { "PW": value } } });
        let result =
            json!({ "summary": "s", "log": { "web": ["s3cret"] }, "screenshot": "AA", "spec": spec("s3cret") });
        assert_eq!(filtered(result.clone(), false), json!({ "summary": "s", "spec": spec("***") }));
        assert_eq!(filtered(result.clone(), true)["log"], result["log"]);
    }
}
