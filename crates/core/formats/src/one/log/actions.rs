//! Entries of format 1 that create, change, rename, delete and move objects.

use acp_base::Uid;
use acp_wire_model::{merge, notes::NOTES};
use serde_json::{Value, json};

use super::{
    entry::Move,
    json::{self, ensure, fill, has, parts, parts_mut, set, text},
    kinds,
    objects::Object,
    references::{Rename, WITH_CONDITIONS, refer},
    replay::Replay,
    rules::{Subject, boot_image, is_line, is_short_line},
};

/// Maximum number of tags of an object, and maximum size of their values in bytes.
const TAGS_MAX: usize = 32;
const TAG_BYTES_MAX: usize = 256;

impl Replay {
    pub(super) fn create(&mut self, kind: String, name: String, uid: Uid, mut request: Value) -> Option<()> {
        admit_notes(&mut request)?;
        if kind == "system"
            && let Some(mut template) = self.template(&self.read(&kind, &request)?)
        {
            merge(&mut template, &request);
            request = template;
        }
        ensure(name.parse::<Uid>().is_err() && self.objects.named(&kind, &name).is_none())?;
        ensure(self.may_come_or_go(&kind) && !self.is_used(uid) && self.has_room())?;
        let (value, spec) = self.admit_request(&kind, (uid, &name), None, request)?;
        self.insert(Object { kind, name, uid, version: self.header.index, value, spec });
        Some(())
    }

    /// Returns the defaults of a new system: the template of its image, above that of Windows.
    fn template(&self, spec: &Value) -> Option<Value> {
        let windows = (spec["os"] == "windows").then(|| json!({ "cpus": 2, "memory_bytes": 4_u64 << 30 }));
        let image = self.objects.spec("image", boot_image(spec)).and_then(|image| image.get("template")).cloned();
        windows.into_iter().chain(image).reduce(|mut lower, upper| {
            merge(&mut lower, &upper);
            lower
        })
    }

    pub(super) fn update(&mut self, kind: &str, uid: Uid, patch: &Value, if_version: Option<u64>) -> Option<()> {
        let old = self.objects.living(kind, uid)?;
        ensure(patch.is_object() && if_version.is_none_or(|version| version == old.version))?;
        let mut request = old.value.clone();
        merge(&mut request, patch);
        admit_notes(&mut request)?;
        let (value, spec) = self.admit_request(kind, (uid, &old.name), Some(&old.spec), request)?;
        if value != old.value {
            self.replace(&old, value, spec);
        }
        Some(())
    }

    /// Returns the value to store for a request, and its spec.
    fn admit_request(
        &self,
        kind: &str,
        (uid, name): (Uid, &str),
        old: Option<&Value>,
        request: Value,
    ) -> Option<(Value, Value)> {
        let given = kinds::spec(kind)?.read(&request)?;
        let spec = Subject { state: self, kind, uid, name, old }.admit(self.with_names(kind, given.clone()))?;
        Some((json::stored(request, &given, &spec), spec))
    }

    fn read(&self, kind: &str, request: &Value) -> Option<Value> {
        Some(self.with_names(kind, kinds::spec(kind)?.read(request)?))
    }

    /// Replaces the references that are IDs with names.
    fn with_names(&self, kind: &str, mut spec: Value) -> Value {
        refer(kind, &mut spec, |target, name| {
            ensure(self.objects.named(target, name).is_none())?;
            Some(self.objects.living(target, name.parse().ok()?)?.name.clone())
        });
        spec
    }

    fn replace(&mut self, old: &Object, value: Value, spec: Value) {
        if old.kind == "system" && old.spec["node"] != spec["node"] {
            self.header.left.insert(old.uid, old.version);
        }
        let (kind, name) = (old.kind.clone(), old.name.clone());
        self.insert(Object { kind, name, uid: old.uid, version: self.header.index, value, spec });
    }

    pub(super) fn rename(&mut self, kind: &str, uid: Uid, name: &str) -> Option<()> {
        let object = self.objects.living(kind, uid)?;
        ensure(name.parse::<Uid>().is_err() && kind != "node")?;
        if let Some(other) = self.objects.named(kind, name) {
            return ensure(other.uid == uid);
        }
        Subject { state: self, kind, uid, name, old: Some(&object.spec) }.admit(object.spec.clone())?;
        self.give_name(&object, name);
        Some(())
    }

    /// Renames an object, and all references to it.
    pub(super) fn give_name(&mut self, object: &Object, to: &str) {
        let rename = Rename { kind: &object.kind, from: &object.name, to };
        let renamed = |other: &Object| other.changed(self.header.index, |spec| rename.apply(&other.kind, spec));
        let mut changed = vec![Object { name: to.to_owned(), ..renamed(object) }];
        changed.extend(self.objects.users(&object.kind, &object.name).map(|user| renamed(user)));
        for other in WITH_CONDITIONS.into_iter().flat_map(|kind| self.objects.of_kind(kind)) {
            changed.extend(Some(renamed(other)).filter(|new| other.uid != object.uid && new.spec != other.spec));
        }
        changed.into_iter().for_each(|object| self.insert(object));
    }

    pub(super) fn delete(&mut self, kind: &str, uid: Uid) -> Option<()> {
        let object = self.objects.living(kind, uid)?;
        let is_last_node = kind == "node" && self.objects.of_kind(kind).count() == 1;
        ensure(self.may_come_or_go(kind) && !is_last_node && self.objects.users(kind, &object.name).next().is_none())?;
        self.remove(uid);
        Some(())
    }

    /// Whether entries can create and delete objects of this kind. The nodes of a cluster follow its members.
    fn may_come_or_go(&self, kind: &str) -> bool {
        kind != "node" || self.header.members.founded().is_none()
    }

    pub(super) fn move_system(&mut self, order: &Move) -> Option<()> {
        let old = self.objects.living("system", order.system)?;
        let (source, target) = (self.objects.living("node", order.from)?, self.objects.living("node", order.to)?);
        ensure(is_line(&order.why) && old.version == order.version && old.spec["node"] == *source.name)?;
        let is_floating = has(&old.spec["floating"]);
        let lease = self.header.leases.get(&order.system).copied().filter(|_| is_floating);
        ensure(lease.is_none_or(|lease| {
            order.term == Some(lease.term) && lease.holder.is_none_or(|holder| holder == order.from)
        }))?;
        let mut request = if order.from == order.to { old.value.clone() } else { self.moved(&old, &target.name) };
        if let Some(restore_point) = order.replica {
            ensure(order.from != order.to && !is_floating && !self.is_heard(order.from))?;
            for (_name, disk) in parts_mut(&mut request, "disks").filter(|(_name, disk)| has(&disk["volume"])) {
                set(disk, "snapshot", format!("{}@replica-{restore_point}", text(&disk["volume"])));
            }
        }
        let mut spec = kinds::spec("system")?.read(&request)?;
        if order.from != order.to {
            let subject = Subject { state: self, kind: "system", uid: old.uid, name: &old.name, old: Some(&spec) };
            spec = subject.admit(spec.clone())?;
            request = json::stored(request, &Value::Null, &spec);
            if lease.is_some_and(|lease| lease.holder.is_some()) {
                self.give_lease(old.uid, order.to);
            } else if is_floating && old.spec["power"] == "on" {
                self.note_failover(old.uid);
            }
        }
        self.replace(&old, request, spec);
        Some(())
    }

    /// Returns the value of a system on another node. Copied disks no longer depend on a snapshot, nor on an image that the
    /// node lacks.
    fn moved(&self, old: &Object, target: &str) -> Value {
        let mut value = old.value.clone();
        set(&mut value, "node", target);
        if old.spec["type"] == "container" {
            return value;
        }
        let mut has_lost_image = false;
        for (_name, disk) in parts_mut(&mut value, "disks") {
            set(disk, "snapshot", Value::Null);
            let image = self.objects.named("image", text(&disk["image"]));
            if has(&disk["image"]) && !image.is_some_and(|image| image.nodes().is_on(target)) {
                set(disk, "image", Value::Null);
                has_lost_image = true;
            }
        }
        if has_lost_image {
            fill(&mut value, "cloud", json!({}));
        }
        value
    }
}

/// Checks the description and the tags of a request, and removes them if they are empty.
fn admit_notes(request: &mut Value) -> Option<()> {
    let Some(mut given) = request.as_object_mut().and_then(|fields| fields.remove(NOTES)).filter(has) else {
        return Some(());
    };
    let notes = kinds::NOTES.read(&given)?;
    ensure(is_line(text(&notes["description"])) && parts(&notes["tags"]).count() <= TAGS_MAX)?;
    ensure(parts(&notes["tags"]).all(|(_tag, value)| is_short_line(text(value), TAG_BYTES_MAX)))?;
    let fields = given.as_object_mut()?;
    fields.retain(|_key, note| has(note) && *note != "" && *note != json!({}));
    if !fields.is_empty() {
        set(request, NOTES, given);
    }
    Some(())
}
