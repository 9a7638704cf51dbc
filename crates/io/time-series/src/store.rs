//! Writes samples, computes coarser rows, and deletes old ones.

use std::{
    collections::{BTreeMap, HashMap},
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    time::Duration,
};

use rusqlite::{Connection, ErrorCode, OptionalExtension as _, Transaction, params};

use crate::{FIELDS_MAX, STEPS, Step, scale};

/// Identifies the file as ours: "ACPS".
const APPLICATION_ID: i64 = 0x4143_5053;

/// Time limit for a lock of another connection.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of cached objects. When it is exceeded, the cache is cleared.
const KNOWN_MAX: usize = 100_000;

/// Maximum number of coarse rows per object that are computed at once. It is more than the retention of the finer
/// resolution allows.
const ROLLS_MAX: usize = 200;

/// The file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The file belongs to another program.
    #[error("this file is not a measurement history of ACP: move it away")]
    Foreign,
    /// The mode of the file cannot be set.
    #[error("cannot set the mode of the measurement history")]
    Mode(#[from] std::io::Error),
    /// SQLite has reported an error.
    #[error("cannot read or write the measurement history")]
    Sqlite(#[from] rusqlite::Error),
}

impl StoreError {
    /// Returns whether the content of the file is the cause, so that a retry cannot help.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Foreign => true,
            Self::Mode(_) => false,
            Self::Sqlite(error) => {
                matches!(error.sqlite_error_code(), Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase))
            }
        }
    }
}

/// Measurements of one object.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// Unique name of the object, for example its ID and the node that has measured.
    pub object: String,
    /// Values by field name, at most [`FIELDS_MAX`].
    pub values: Vec<(String, f64)>,
}

/// The time series file.
#[derive(Debug)]
pub struct Store {
    pub(crate) connection: Connection,
    /// Cached number and field names of each object.
    known: HashMap<String, ObjectEntry>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ObjectEntry {
    pub(crate) id: i64,
    pub(crate) fields: Vec<String>,
}

/// Average and maximum of each field.
type Row = Vec<[Option<f64>; 2]>;

impl Store {
    /// Opens the file, or creates it.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        let connection = Connection::open(path)?;
        // Set the mode regardless of the umask. SQLite uses the same mode for its other files.
        fs::set_permissions(path, Permissions::from_mode(0o600))?;
        connection.busy_timeout(BUSY_TIMEOUT)?;
        let tables: i64 = connection.query_row("SELECT count(*) FROM sqlite_schema", [], |row| row.get(0))?;
        let owner: i64 = connection.query_row("PRAGMA application_id", [], |row| row.get(0))?;
        if tables > 0 && owner != APPLICATION_ID {
            return Err(StoreError::Foreign);
        }
        // A power failure can cost the last seconds, but never damage the file.
        connection.execute_batch(&format!(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA journal_size_limit = 4194304; PRAGMA cache_size = -1000;
             PRAGMA application_id = {APPLICATION_ID};
             CREATE TABLE IF NOT EXISTS object (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, fields TEXT NOT NULL) STRICT;"
        ))?;
        for Step { seconds, .. } in STEPS {
            connection.execute_batch(&format!(
                "CREATE TABLE IF NOT EXISTS step_{seconds} (time INTEGER NOT NULL, object INTEGER NOT NULL, data BLOB NOT NULL,
                 PRIMARY KEY (time, object)) STRICT, WITHOUT ROWID;"
            ))?;
        }
        Ok(Self { connection, known: HashMap::new() })
    }

    /// Writes measurements with this time, in seconds since 1970. Also computes the coarser rows whose time has passed,
    /// and deletes old rows.
    pub fn write(&mut self, time: u64, samples: &[Sample]) -> Result<(), StoreError> {
        let written = self.write_all(time, samples);
        if written.is_err() || self.known.len() > KNOWN_MAX {
            // After a failure, the numbers of new objects are free again and may be assigned to others.
            self.known.clear();
        }
        written
    }

    /// Renames fields, and closes the file. `new_name` gets the names of an object and of its field.
    pub fn rename_fields(mut self, new_name: fn(&str, &str) -> Option<&'static str>) -> Result<(), StoreError> {
        let writing = self.connection.transaction()?;
        let objects: Vec<(String, String)> = writing
            .prepare("SELECT name, fields FROM object")?
            .query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?
            .collect::<Result<_, _>>()?;
        for (object, old) in objects {
            let new: Vec<&str> = old.lines().map(|field| new_name(&object, field).unwrap_or(field)).collect();
            let new = new.join("\n");
            if new != old {
                writing.execute("UPDATE object SET fields = ? WHERE name = ?", [new, object])?;
            }
        }
        Ok(writing.commit()?)
    }

    fn write_all(&mut self, time: u64, samples: &[Sample]) -> Result<(), StoreError> {
        let at = start(time, STEPS[0]);
        let writing = self.connection.transaction()?;
        for sample in samples {
            let known = place(&writing, &mut self.known, sample)?;
            let value = |field: &String| sample.values.iter().find(|(name, _)| name == field).map(|(_, value)| *value);
            let row: Row = known.fields.iter().map(|field| [value(field); 2]).collect();
            put(&writing, STEPS[0], at, known.id, &row)?;
        }
        for steps in STEPS.windows(2) {
            roll(&writing, steps[0], steps[1], time)?;
        }
        let mut cut = Vec::new();
        for step in STEPS {
            // Delete only one point in time per write. So a host whose clock is wrong by a year for a few minutes does
            // not lose everything.
            let table = format!("step_{}", step.seconds);
            let sql = format!(
                "DELETE FROM {table} WHERE time = (SELECT min(time) FROM {table}) AND time < ? RETURNING object"
            );
            let mut statement = writing.prepare_cached(&sql)?;
            let objects = statement.query_map([signed(time.saturating_sub(step.kept))], |row| row.get(0))?;
            cut = objects.collect::<Result<Vec<i64>, _>>()?;
        }
        // If a row with the coarsest resolution was deleted, the object may have no rows left.
        for object in cut {
            if !is_kept(&writing, object)? {
                writing.execute("DELETE FROM object WHERE id = ?", [object])?;
                self.known.retain(|_, known| known.id != object);
            }
        }
        writing.commit()?;
        Ok(())
    }
}

/// Returns the start time of the row that contains this time.
pub(crate) const fn start(time: u64, step: Step) -> u64 {
    time - time % step.seconds
}

pub(crate) fn signed(time: u64) -> i64 {
    i64::try_from(time).unwrap_or(i64::MAX)
}

/// Returns the number and the fields of an object. New fields are added at the end.
fn place<'a>(
    writing: &Transaction<'_>,
    all: &'a mut HashMap<String, ObjectEntry>,
    sample: &Sample,
) -> Result<&'a ObjectEntry, StoreError> {
    if !all.contains_key(&sample.object) {
        writing.execute("INSERT OR IGNORE INTO object (name, fields) VALUES (?, '')", [&sample.object])?;
        let found = find(writing, &sample.object)?.unwrap_or_default();
        all.insert(sample.object.clone(), found);
    }
    let known = all.get_mut(&sample.object).expect("it was just put there");
    let before = known.fields.len();
    for (name, _) in &sample.values {
        let is_name = !name.is_empty() && !name.contains(char::is_control);
        if is_name && known.fields.len() < FIELDS_MAX && !known.fields.contains(name) {
            known.fields.push(name.clone());
        }
    }
    if known.fields.len() > before {
        writing.execute("UPDATE object SET fields = ? WHERE id = ?", params![known.fields.join("\n"), known.id])?;
    }
    Ok(known)
}

pub(crate) fn find(connection: &Connection, object: &str) -> Result<Option<ObjectEntry>, StoreError> {
    let mut statement = connection.prepare_cached("SELECT id, fields FROM object WHERE name = ?")?;
    let found = statement.query_row([object], |row| {
        let fields: String = row.get(1)?;
        Ok(ObjectEntry { id: row.get(0)?, fields: fields.lines().map(str::to_owned).collect() })
    });
    Ok(found.optional()?)
}

fn put(writing: &Transaction<'_>, step: Step, time: u64, object: i64, row: &Row) -> Result<(), StoreError> {
    let data: Vec<u8> = row.iter().flatten().flat_map(|value| scale::pack(*value).to_le_bytes()).collect();
    let sql = format!("INSERT OR REPLACE INTO step_{} (time, object, data) VALUES (?, ?, ?)", step.seconds);
    writing.prepare_cached(&sql)?.execute(params![signed(time), object, data])?;
    Ok(())
}

/// Returns whether an object has any rows. The rows are sorted by time, so each time is searched separately. The search
/// starts with the coarsest resolution, where objects that are still measured are found immediately.
fn is_kept(writing: &Transaction<'_>, object: i64) -> Result<bool, StoreError> {
    for Step { seconds, .. } in STEPS.iter().rev() {
        let sql = format!(
            "WITH RECURSIVE kept(at) AS (
                 SELECT min(time) FROM step_{seconds}
                 UNION ALL SELECT (SELECT min(time) FROM step_{seconds} WHERE time > at) FROM kept WHERE at IS NOT NULL)
             SELECT EXISTS (SELECT 1 FROM kept CROSS JOIN step_{seconds} ON time = at AND object = ?)"
        );
        if writing.prepare_cached(&sql)?.query_row([object], |row| row.get(0))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Decodes a row into the average and the maximum of each field.
pub(crate) fn unpack(data: &[u8]) -> Row {
    let value = |bytes: &[u8]| scale::unpack(u16::from_le_bytes([bytes[0], bytes[1]]));
    data.as_chunks::<4>().0.iter().map(|field| [value(&field[..2]), value(&field[2..])]).collect()
}

/// Computes the coarser rows whose time has passed.
fn roll(writing: &Transaction<'_>, fine: Step, coarse: Step, now: u64) -> Result<(), StoreError> {
    for _ in 0..ROLLS_MAX {
        // Ignore rows in the future, which were written while the clock was fast.
        let sql = format!("SELECT max(time) FROM step_{} WHERE time <= ?", coarse.seconds);
        let last: Option<i64> = writing.prepare_cached(&sql)?.query_row([signed(now)], |row| row.get(0))?;
        let from = last.map_or(0, |last| last.unsigned_abs() + coarse.seconds);
        let sql = format!("SELECT min(time) FROM step_{} WHERE time >= ?", fine.seconds);
        let next: Option<i64> = writing.prepare_cached(&sql)?.query_row([signed(from)], |row| row.get(0))?;
        let Some(begin) = next.map(|next| start(next.unsigned_abs(), coarse)) else { return Ok(()) };
        let end = begin + coarse.seconds;
        if end > now {
            return Ok(());
        }
        let sql = format!("SELECT object, data FROM step_{} WHERE time >= ? AND time < ?", fine.seconds);
        let mut sums: BTreeMap<i64, Vec<Sum>> = BTreeMap::new();
        let mut statement = writing.prepare_cached(&sql)?;
        let mut rows = statement.query([signed(begin), signed(end)])?;
        while let Some(row) = rows.next()? {
            Sum::add_row(sums.entry(row.get(0)?).or_default(), &unpack(row.get_ref(1)?.as_blob().unwrap_or_default()));
        }
        for (object, sums) in sums {
            put(writing, coarse, begin, object, &sums.iter().map(Sum::value).collect())?;
        }
    }
    Ok(())
}

/// Combines several values of one field.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sum {
    total: f64,
    count: u32,
    max: f64,
}

impl Sum {
    pub(crate) fn add(&mut self, value: [Option<f64>; 2]) {
        if let [Some(average), Some(largest)] = value {
            self.total += average;
            self.count += 1;
            self.max = largest.max(self.max);
        }
    }

    fn add_row(sums: &mut Vec<Self>, row: &Row) {
        if sums.len() < row.len() {
            sums.resize(row.len(), Self::default());
        }
        sums.iter_mut().zip(row).for_each(|(sum, value)| sum.add(*value));
    }

    pub(crate) fn value(&self) -> [Option<f64>; 2] {
        if self.count == 0 { [None; 2] } else { [Some(self.total / f64::from(self.count)), Some(self.max)] }
    }
}
