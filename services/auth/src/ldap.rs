//! Users and groups in an LDAP directory or in Active Directory. Debian's `ldapsearch` and `ldapcompare` talk to the server.
//!
//! **Invariants**: no password is on a command line or is sent without TLS. No text of a caller changes the meaning of a filter.

mod locks;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::Duration,
};

use acp_base::{Failure, WallTime, from_hex, to_hex};
use acp_io_command::{Command, Output};
use acp_wire_model::{provider::ProviderSpec, resource::Secret};
use data_encoding::BASE64;
use serde_json::json;

use crate::{
    oidc::{Claims, printable},
    vault::sha256,
};

/// Time limit for one request. On a frozen server, `ldapsearch` ignores its own limits.
const REQUEST_LIMIT: Duration = Duration::from_secs(5);
const OUTPUT_BYTES_MAX: usize = 4 << 20;

/// Exit status for a wrong name or password (RFC 4511).
const INVALID_CREDENTIALS: i32 = 49;

/// Attributes with the name of an account, and the others that are read. Users can often change their own `mail`.
const LOGINS: [&str; 2] = ["sAMAccountName", "uid"];
const ATTRIBUTES: &str = "cn displayName entryUUID objectGUID userAccountControl accountExpires pwdAccountLockedTime nsAccountLock \
    shadowExpire pwdEndTime";

/// Attribute with the name that contains `@`, in Active Directory.
const PRINCIPAL: &str = "userPrincipalName";

/// Value of `pwdAccountLockedTime` with which an administrator locks an account.
const LOCKED_FOR_GOOD: &str = "000001010000Z";

/// Selects groups. Users who may change their own entry must not make a group of it.
const GROUP: &str = "(|(objectClass=groupOfNames)(objectClass=groupOfUniqueNames)(objectClass=groupOfMembers)\
    (objectClass=posixGroup))(!(objectClass=person))(!(uid=*))";

/// Number of names in the filter of one search for groups. Servers limit a result, OpenLDAP to 500 entries.
const NAMES_PER_SEARCH: usize = 100;

/// Times of Active Directory count 100 ns since 1601.
const MS_BEFORE_1970: u64 = 11_644_473_600_000;

/// An entry: the values of each attribute, by its name in lower case.
#[derive(Debug, Default)]
struct Entry(BTreeMap<String, Vec<Vec<u8>>>);

impl Entry {
    fn values(&self, attribute: &str) -> &[Vec<u8>] {
        self.0.get(&attribute.to_ascii_lowercase()).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the first value of an attribute.
    fn text(&self, attribute: &str) -> Option<&str> {
        str::from_utf8(self.values(attribute).first()?).ok()
    }

    /// Returns whether a login, by which the server has found this entry, may be used for it.
    ///
    /// A server ignores repeated spaces and many differences between characters beyond ASCII. Failed attempts are counted
    /// by the name in lower case, so each further spelling would allow more guesses.
    fn accepts_spelling(&self, login: &str) -> bool {
        let names = LOGINS.into_iter().chain([PRINCIPAL]).flat_map(|attribute| self.values(attribute));
        let mut names = names.filter_map(|name| str::from_utf8(name).ok());
        login.bytes().all(|byte| byte.is_ascii_graphic())
            || names.any(|name| name.to_lowercase() == login.to_lowercase())
    }

    fn is_disabled(&self, now_ms: u64) -> bool {
        let number = |attribute| self.text(attribute).and_then(|text| text.parse::<u64>().ok());
        // 0x2 is a disabled account, and 0x200 that of a person and not of a computer.
        number("userAccountControl").is_some_and(|flags| flags & 0x202 != 0x200)
            || number("accountExpires").is_some_and(|end| end != 0 && end / 10_000 < now_ms + MS_BEFORE_1970)
            || number("shadowExpire").is_some_and(|day| day != 0 && day <= now_ms / 86_400_000)
            || self.text("pwdEndTime").is_some_and(|end| *end < *WallTime(now_ms).to_string().replace(['-', 'T', ':'], ""))
            // Other values follow wrong passwords, with which anybody could end the sessions of a user.
            || self.text("pwdAccountLockedTime") == Some(LOCKED_FOR_GOOD)
            || self.text("nsAccountLock").is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }
}

/// Returns the names that several of these groups have.
fn repeated_names(groups: &[Entry], attribute: &str) -> BTreeSet<String> {
    let mut seen = BTreeSet::new();
    let names = groups.iter().filter_map(|group| group.text(attribute));
    names.filter(|name| !seen.insert(*name)).map(str::to_owned).collect()
}

/// Parses LDIF whose lines are not wrapped.
fn entries(ldif: &str) -> Vec<Entry> {
    let pair = |line: &str| {
        let (name, value) = line.split_once(':').filter(|_| !line.starts_with('#'))?;
        let value = match value.strip_prefix(':') {
            Some(encoded) => BASE64.decode(encoded.trim().as_bytes()).ok()?,
            None => value.trim_start().into(),
        };
        Some((name.to_ascii_lowercase(), value))
    };
    let all = ldif.split("\n\n").map(|text| {
        let mut entry = Entry::default();
        for (name, value) in text.lines().filter_map(pair) {
            entry.0.entry(name).or_default().push(value);
        }
        entry
    });
    all.filter(|entry| entry.0.contains_key("dn")).collect()
}

/// Escapes a value for a filter (RFC 4515).
fn escaped(value: &[u8]) -> String {
    value
        .iter()
        .map(|byte| if byte.is_ascii_alphanumeric() { char::from(*byte).to_string() } else { format!("\\{byte:02x}") })
        .collect()
}

/// Returns the filter for the name of an account, or for a principal name of Active Directory.
fn with_login(login: &str) -> String {
    match escaped(login.as_bytes()) {
        name if login.contains('@') => format!("({PRINCIPAL}={name})"),
        name => format!("(|{})", LOGINS.map(|attribute| format!("({attribute}={name})")).concat()),
    }
}

/// The directory of a provider.
#[derive(Debug)]
pub(crate) struct Directory<'a> {
    spec: &'a ProviderSpec,
    authorities: PathBuf,
    /// Directory of the client programs; empty for the search path.
    programs: PathBuf,
}

impl<'a> Directory<'a> {
    /// Stores its certificate authority in the directory `state`, because `ldapsearch` needs a file.
    pub(crate) fn new(spec: &'a ProviderSpec, state: &Path) -> Result<Self, Failure> {
        let programs = PathBuf::new();
        let Some(text) = &spec.ca else {
            return Ok(Self { spec, authorities: "/etc/ssl/certs/ca-certificates.crt".into(), programs });
        };
        let authorities = state.join(format!("ldap-{}.pem", to_hex(&sha256(text))));
        if std::fs::read_to_string(&authorities).ok().as_ref() != Some(text) {
            std::fs::write(&authorities, text)
                .map_err(|error| Failure::unavailable(format!("cannot store its authority: {error}")))?;
        }
        Ok(Self { spec, authorities, programs })
    }

    /// Runs a client program, whatever its exit status is.
    async fn run(&self, program: &str, login: Option<(&str, &Secret)>, arguments: &[&str]) -> Result<Output, Failure> {
        let url = self.spec.ldap.as_deref().unwrap_or_default();
        let mut command = Command::new(self.programs.join(program)).args(["-x", "-H", url]);
        command = command.args(url.starts_with("ldap:").then_some("-ZZ")).env("LDAPTLS_CACERT", &self.authorities);
        if let Some((user, password)) = login {
            command = command.args(["-D", user, "-y", "/dev/stdin"]).stdin(password.reveal());
        }
        let command = command.env("LDAPTLS_REQCERT", "demand").args(arguments);
        let output = command.stdout_bytes_max(OUTPUT_BYTES_MAX).time_limit(REQUEST_LIMIT).run().await;
        output.map_err(|error| Failure::precondition(format!("cannot ask {url}: {}", acp_base::sentence(&error))))
    }

    fn bind_login(&self) -> Option<(&str, &Secret)> {
        self.spec.bind_user.as_deref().zip(self.spec.bind_password.as_ref())
    }

    /// Runs a search. Returns `None` if the server refuses the login.
    async fn ask(&self, login: Option<(&str, &Secret)>, arguments: &[&str]) -> Result<Option<Vec<Entry>>, Failure> {
        let url = self.spec.ldap.as_deref().unwrap_or_default();
        let output = self.run("ldapsearch", login, &[&["-LLL", "-o", "ldif-wrap=no"], arguments].concat()).await?;
        match output.status.code() {
            Some(0) => Ok(Some(entries(&output.text()))),
            Some(INVALID_CREDENTIALS) => Ok(None),
            _ => {
                let said =
                    printable(output.stderr.lines().find(|line| !line.starts_with("Warning")).unwrap_or_default());
                let hint =
                    if said.contains("(-1") { "; check its address, and its certificate: --ca @FILE" } else { "" };
                Err(Failure::precondition(format!("cannot search {url}: {said}{hint}")))
            }
        }
    }

    async fn search(&self, depth: &str, filter: &str, attributes: &[&str]) -> Result<Vec<Entry>, Failure> {
        let arguments =
            [&["-b", self.spec.base.as_deref().unwrap_or_default(), "-s", depth, filter], attributes].concat();
        let found = self.ask(self.bind_login(), &arguments).await?;
        found.ok_or_else(|| Failure::precondition("the directory refuses bind_user or bind_password"))
    }

    /// Checks that ACP can read the directory.
    pub(crate) async fn check(&self) -> Result<(), Failure> {
        let found = self.search("base", "(objectClass=*)", &["1.1"]).await?;
        found
            .first()
            .map(drop)
            .ok_or_else(|| Failure::precondition("ACP may not read its base; give a bind_user who may"))
    }

    /// Returns the only user who matches a filter, unless the account is disabled.
    async fn user(&self, filter: &str) -> Result<Option<Entry>, Failure> {
        let attributes: Vec<&str> = ATTRIBUTES.split(' ').chain(LOGINS).chain([PRINCIPAL]).collect();
        let filter = format!("(&(|(objectClass=person)(objectClass=posixAccount)){filter})");
        let mut found = self.search("sub", &filter, &attributes).await?;
        Ok(found.pop().filter(|user| found.is_empty() && !user.is_disabled(acp_io_daemon::wall_now().0)))
    }

    /// Returns the claims of the user with this login and this password.
    pub(crate) async fn sign_in(&self, login: &str, password: &Secret) -> Result<Option<Claims>, Failure> {
        // A server takes an empty password for an anonymous login.
        if password.reveal().is_empty() || password.reveal().contains('\0') {
            return Ok(None);
        }
        let found = self.user(&with_login(login)).await?;
        let Some(user) = found.filter(|user| user.accepts_spelling(login)) else { return Ok(None) };
        let Some(dn) = user.text("dn").filter(|dn| !dn.is_empty()) else { return Ok(None) };
        match self.ask(Some((dn, password)), &["-b", "", "-s", "base", "1.1"]).await? {
            Some(_root) => self.claims(&user).await.map(Some),
            None => Ok(None),
        }
    }

    /// Returns the claims of a known user, unless the account is deleted or disabled.
    ///
    /// # Errors
    /// `PermissionDenied` if the directory hides whether it is disabled.
    pub(crate) async fn find(&self, subject: &str) -> Result<Option<Claims>, Failure> {
        let filter = match from_hex(subject) {
            Some(bytes) => format!("(objectGUID={})", escaped(&bytes)),
            None => format!("(entryUUID={})", escaped(subject.as_bytes())),
        };
        let Some(user) = self.user(&filter).await? else { return Ok(None) };
        self.claims(&user).await.map(Some)
    }

    /// Returns those of these names that several groups have, in different branches or domains. Such a name gives no rights,
    /// because a grant cannot say which group it means.
    pub(crate) async fn ambiguous_groups(&self, names: &[String]) -> Result<BTreeSet<String>, Failure> {
        let mut ambiguous = BTreeSet::new();
        for names in names.chunks(NAMES_PER_SEARCH) {
            let any = |attribute: &str| -> String {
                names.iter().map(|name| format!("({attribute}={})", escaped(name.as_bytes()))).collect()
            };
            for (class, attribute) in [(GROUP, "cn"), ("(objectClass=group)", "sAMAccountName")] {
                let groups = self.search("sub", &format!("(&{class}(|{}))", any(attribute)), &[attribute]).await?;
                ambiguous.extend(repeated_names(&groups, attribute));
            }
        }
        Ok(ambiguous)
    }

    async fn claims(&self, user: &Entry) -> Result<Claims, Failure> {
        self.check_state_is_known(user).await?;
        let (guid, dn) = (user.values("objectGUID").first(), escaped(user.text("dn").unwrap_or_default().as_bytes()));
        let subject = guid.map(|bytes| to_hex(bytes)).or_else(|| user.text("entryUUID").map(str::to_owned));
        let subject =
            subject.ok_or_else(|| Failure::precondition("the directory shows neither entryUUID nor objectGUID"))?;
        let mut login = LOGINS.iter().find_map(|attribute| user.text(attribute));
        // An entry can have several names, and one of them may be that of somebody else.
        if self.search("sub", &with_login(login.unwrap_or("-")), &["1.1"]).await?.len() != 1 {
            login = None;
        }
        // Active Directory finds nested groups itself, and only their account names are unique.
        let (filter, name) = match guid {
            Some(_guid) => (format!("(&(objectClass=group)(member:1.2.840.113556.1.4.1941:={dn}))"), "sAMAccountName"),
            None => (
                format!(
                    "(&{GROUP}(|(member={dn})(uniqueMember={dn})(memberUid={})))",
                    escaped(login.unwrap_or("-").as_bytes())
                ),
                "cn",
            ),
        };
        let mut groups: Vec<String> = self
            .search("sub", &filter, &[name])
            .await?
            .iter()
            .filter_map(|group| group.text(name).map(str::to_owned))
            .collect();
        let ambiguous = self.ambiguous_groups(&groups).await?;
        groups.retain(|group| !ambiguous.contains(group));
        let all = json!({ "preferred_username": login, "name": user.text("displayName").or(user.text("cn")) });
        Ok(Claims { subject, groups: Some(groups), all })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_read_and_filters_are_escaped() {
        let found = entries(
            "dn:: Y249w7w=\nUID: a\nuid: b\nuserAccountControl: 514\n\n# refldaps://other\n\ndn: cn=b\naccountExpires: 0\n",
        );
        assert_eq!(
            found.iter().map(|entry| (entry.text("dn"), entry.is_disabled(0))).collect::<Vec<_>>(),
            [(Some("cn=ü"), true), (Some("cn=b"), false)]
        );
        for (line, has_ended) in [
            ("shadowExpire: 1", true),
            ("shadowExpire: 3", false),
            ("shadowExpire: -1", false),
            ("pwdEndTime: 19700102000000Z", true),
            ("pwdEndTime: 19700104000000Z", false),
        ] {
            assert_eq!(entries(&format!("dn: cn=a\n{line}"))[0].is_disabled(2 * 86_400_000), has_ended, "{line}");
        }
        assert_eq!((found[0].text("uid"), escaped(b"a*)(\\").as_str()), (Some("a"), r"a\2a\29\28\5c"));
    }

    /// Returns a directory with two shell scripts in place of the client programs.
    async fn fake_programs(search: &str, compare: &str) -> tempfile::TempDir {
        let state = tempfile::tempdir().expect("a directory");
        for (program, cases) in [("ldapsearch", search), ("ldapcompare", compare)] {
            let script = format!("#!/bin/sh\ncase \"$*\" in {cases} esac\n");
            // A file that this process writes could still be open in the child of another test.
            let install = Command::new("install").arg("/dev/stdin").arg(state.path().join(program));
            assert!(install.stdin(script.as_str()).run().await.expect("it runs").status.success());
        }
        state
    }

    /// Looks a user up with such scripts.
    async fn find_with(search: &str, compare: &str) -> Result<Option<Claims>, Failure> {
        let state = fake_programs(search, compare).await;
        let spec = ProviderSpec::default();
        Directory { spec: &spec, authorities: PathBuf::new(), programs: state.path().into() }.find("some-id").await
    }

    /// This server finds its only user under every name, and accepts every password.
    #[tokio::test]
    async fn a_name_with_an_umlaut_or_a_space_signs_in_as_the_directory_spells_it() {
        let user = format!(
            "dn: cn=j\nentryUUID: 7\nuid:: {}\nuid: j m\nuid: jm\nuserPrincipalName:: {}",
            BASE64.encode("Jürgen Müller".as_bytes()),
            BASE64.encode("jürgen@example.org".as_bytes())
        );
        let programs = fake_programs(&format!("*'(member'*) ;; *) echo '{user}';;"), "*) exit 16;;").await;
        let spec = ProviderSpec::default();
        let directory = Directory { spec: &spec, authorities: PathBuf::new(), programs: programs.path().into() };
        let password = Secret::from("right".to_owned());
        for (login, is_accepted) in [
            ("Jürgen Müller", true),
            ("JÜRGEN MÜLLER", true),
            ("j m", true),
            ("jm", true),
            ("jürgen@example.org", true),
            ("Jürgen  Müller", false),
            ("Jür\u{ad}gen Müller", false),
            ("\u{ff4a}m", false),
        ] {
            let claims = directory.sign_in(login, &password).await.expect("the server answers");
            assert_eq!(claims.is_some(), is_accepted, "{login:?}");
        }
    }

    /// Looks a user up in a directory that answers each search for users, for the user's groups, and for groups by name.
    async fn find_in(user: &str, own_groups: &str, groups_by_name: &str) -> Result<Option<Claims>, Failure> {
        let search = format!(
            "*'(member'*) echo '{own_groups}';; *'(cn='*) echo '{groups_by_name}';; *'=group)'*) ;; *) echo '{user}';;"
        );
        find_with(&search, "*) exit 16;;").await
    }

    /// The exit statuses are those of `ldapcompare` with OpenLDAP 2.5.
    #[tokio::test]
    async fn an_account_of_openldap_whose_lock_is_hidden_is_not_confirmed() {
        let search = "*'(member'*) ;; *) echo 'dn: uid=eve\nentryUUID: 7\nuid: eve';;";
        for (case, answers, hidden) in [
            ("nothing is hidden", "", None),
            ("no access", "*pwdAccountLockedTime*) exit 50;;", Some("pwdAccountLockedTime")),
            ("a lock that is not readable", "*pwdAccountLockedTime*) exit 6;;", Some("pwdAccountLockedTime")),
            ("a lockout after wrong passwords", "*pwdAccountLockedTime*) exit 5;;", None),
            ("an end that is not readable", "*pwdEndTime*) exit 5;;", Some("pwdEndTime")),
            ("a shadow account", "*shadowExpire*) exit 50;; *shadowAccount) exit 6;;", Some("shadowExpire")),
            ("no shadow account", "*shadowExpire*) exit 50;; *shadowAccount) exit 5;;", None),
            ("another server", "*) exit 50;;", None),
        ] {
            let compare = format!("{answers} *acpUnknown*|*nsAccountLock*) exit 17;; *) exit 16;;");
            match (find_with(search, &compare).await, hidden) {
                (Ok(found), None) => assert!(found.is_some(), "{case}"),
                (Err(failure), Some(attribute)) => {
                    assert!(
                        failure.code == acp_base::Code::PermissionDenied && failure.message.contains(attribute),
                        "{case}"
                    );
                }
                (found, _) => panic!("{case}: {:?}", found.map(drop)),
            }
        }
    }

    #[tokio::test]
    async fn an_account_of_active_directory_whose_state_is_hidden_is_not_confirmed() {
        let bob = "dn: cn=bob\nobjectGUID: 1\nsAMAccountName: bob";
        let failure = find_in(bob, "", "").await.map(drop).expect_err("he may be disabled");
        assert!(failure.message.contains("Read account restrictions"), "{failure}");
        assert!(find_in(&format!("{bob}\nuserAccountControl: 512"), "", "").await.expect("readable").is_some());
    }

    #[tokio::test]
    async fn a_name_that_several_groups_have_is_no_group_of_a_user() {
        let own = "dn: cn=admins,ou=club\ncn: admins\n\ndn: cn=staff\ncn: staff";
        let all = format!("{own}\n\ndn: cn=admins,ou=it\ncn: admins");
        let eve = find_in("dn: uid=eve\nentryUUID: 7\nuid: eve", own, &all).await.expect("readable").expect("a user");
        assert_eq!(eve.groups, Some(vec!["staff".to_owned()]));
    }
}
