//! Finds locks of an account that an ACL hides from ACP.
//!
//! A search omits an attribute that the caller may not read, as if the entry lacked it. OpenLDAP's answer to a compare
//! operation tells the two apart.

use acp_base::Failure;

use super::{Directory, Entry};
use crate::app::denied;

/// Results of a compare operation (RFC 4511), which are the exit statuses of `ldapcompare`.
const FALSE: i32 = 5;
const TRUE: i32 = 6;
const NO_SUCH_ATTRIBUTE: i32 = 16;
const NOT_IN_SCHEMA: i32 = 17;
const INSUFFICIENT_ACCESS: i32 = 50;

/// An assertion about an attribute that no schema has.
const UNKNOWN: &str = "acpUnknownAttribute:x";

/// An attribute that can disable an account.
struct Lock {
    attribute: &'static str,
    /// A valid value.
    value: &'static str,
    /// Whether only that value disables the account.
    is_exact: bool,
    /// The only class of entries that can have the attribute.
    class: Option<&'static str>,
}

const LOCKS: [Lock; 4] = [
    Lock { attribute: "pwdAccountLockedTime", value: super::LOCKED_FOR_GOOD, is_exact: true, class: None },
    Lock { attribute: "nsAccountLock", value: "TRUE", is_exact: true, class: None },
    Lock { attribute: "pwdEndTime", value: "197001010000Z", is_exact: false, class: None },
    Lock { attribute: "shadowExpire", value: "0", is_exact: false, class: Some("shadowAccount") },
];

impl Directory<'_> {
    /// Refuses an account that may be disabled by an attribute which its entry does not show.
    ///
    /// # Errors
    /// `PermissionDenied` for such an account.
    pub(super) async fn check_state_is_known(&self, user: &Entry) -> Result<(), Failure> {
        if user.0.contains_key("objectguid") {
            return user.text("userAccountControl").map(drop).ok_or_else(|| {
                hidden(
                    "userAccountControl",
                    "in Active Directory, give that user the right \"Read account restrictions\" on user objects",
                )
            });
        }
        let dn = user.text("dn").unwrap_or_default();
        for Lock { attribute, value, is_exact, class } in LOCKS {
            if user.text(attribute).is_some() {
                continue;
            }
            let result = self.compare(dn, &format!("{attribute}:{value}")).await?;
            if matches!(result, NO_SUCH_ATTRIBUTE | NOT_IN_SCHEMA) || (result == FALSE && is_exact) {
                continue;
            } else if let Some(class) = class
                && self.compare(dn, &format!("objectClass:{class}")).await? == FALSE
            {
                continue;
            }
            // Other servers give one answer to every compare operation, which says nothing about the entry.
            if self.compare(dn, UNKNOWN).await? != NOT_IN_SCHEMA {
                return Ok(());
            }
            return Err(match result {
                FALSE | TRUE | INSUFFICIENT_ACCESS => {
                    hidden(attribute, "give that user read access to this attribute in the directory's ACL")
                }
                other => {
                    Failure::precondition(format!("cannot compare {attribute}: ldapcompare has the status {other}"))
                }
            });
        }
        Ok(())
    }

    async fn compare(&self, dn: &str, assertion: &str) -> Result<i32, Failure> {
        let output = self.run("ldapcompare", self.bind_login(), &["--", dn, assertion]).await?;
        // The client's own errors, like a lost connection, are negative.
        let result = output.status.code().filter(|code| *code < 128);
        result.ok_or_else(|| Failure::precondition("the directory has not answered a compare operation"))
    }
}

fn hidden(attribute: &str, remedy: &str) -> Failure {
    denied(format!(
        "ACP cannot tell whether the account is disabled, because its bind_user may not read {attribute}; {remedy}"
    ))
}
