//! Reads the measurements of one object for a chart.

use rusqlite::OptionalExtension as _;

use crate::{
    STEPS, Step, Store, StoreError,
    store::{Sum, find, signed, start, unpack},
};

/// Parameters of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesQuery {
    /// Name of the object, as in [`crate::Sample`].
    pub object: String,
    /// Names of the fields; an empty list selects all.
    pub fields: Vec<String>,
    /// Start time, in seconds since 1970.
    pub from: u64,
    /// End time, in seconds since 1970.
    pub to: u64,
    /// Maximum number of points, at least 1.
    pub points: u64,
}

/// Points at regular intervals.
#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    /// Time of the first point, in seconds since 1970.
    pub from: u64,
    /// Seconds between two points.
    pub step: u64,
    /// For each field, the average and the maximum of each point; `None` if nothing was measured.
    pub fields: Vec<(String, Vec<[Option<f64>; 2]>)>,
}

impl Store {
    /// Returns the measurements of an object; `None` if there are none. Uses the finest resolution that still covers
    /// the whole time, and combines points until there are at most `points`.
    pub fn read(&self, wanted: &SeriesQuery, now: u64) -> Result<Option<Series>, StoreError> {
        let Some(known) = find(&self.connection, &wanted.object)? else { return Ok(None) };
        let span = wanted.to.saturating_sub(wanted.from).max(1);
        let has_all = |step: &&Step| wanted.from + step.kept >= now && span / step.seconds <= wanted.points.max(1) * 16;
        let step = *STEPS.iter().find(has_all).unwrap_or(&STEPS[STEPS.len() - 1]);
        let joined = span.div_ceil(step.seconds).div_ceil(wanted.points.max(1)).max(1);
        let width = step.seconds * joined;
        let from = start(wanted.from, step);
        let count = usize::try_from(wanted.to.saturating_sub(from).div_ceil(width)).unwrap_or(0);
        let names = known.fields.iter().enumerate();
        let asked: Vec<(usize, &String)> =
            names.filter(|(_, name)| wanted.fields.is_empty() || wanted.fields.contains(name)).collect();
        let mut sums = vec![vec![Sum::default(); count]; asked.len()];
        let sql = format!("SELECT data FROM step_{} WHERE time = ? AND object = ?", step.seconds);
        let mut statement = self.connection.prepare_cached(&sql)?;
        let mut time = from;
        while time < wanted.to {
            let row: Option<Vec<u8>> = statement.query_row([signed(time), known.id], |row| row.get(0)).optional()?;
            let point = usize::try_from((time - from) / width).unwrap_or(usize::MAX);
            let row = row.map(|data| unpack(&data)).unwrap_or_default();
            for ((place, _), sums) in asked.iter().zip(&mut sums) {
                if let (Some(value), Some(sum)) = (row.get(*place), sums.get_mut(point)) {
                    sum.add(*value);
                }
            }
            time += step.seconds;
        }
        let fields = asked.iter().zip(sums);
        let fields = fields.map(|((_, name), sums)| ((*name).clone(), sums.iter().map(Sum::value).collect()));
        Ok(Some(Series { from, step: width, fields: fields.collect() }))
    }
}
