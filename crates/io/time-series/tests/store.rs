//! Tests writing and reading measurements.

use std::os::unix::fs::PermissionsExt as _;

use acp_io_time_series::{STEPS, Sample, Series, SeriesQuery, Store, StoreError};

const BEGIN: u64 = 43_200 * 40_000;

fn sample(value: f64) -> Sample {
    Sample { object: "web".to_owned(), values: vec![("cpu_percent".to_owned(), value)] }
}

fn wanted(from: u64, to: u64, points: u64) -> SeriesQuery {
    SeriesQuery { object: "web".to_owned(), fields: Vec::new(), from, to, points }
}

fn cpu(series: &Series) -> Vec<Option<[i64; 2]>> {
    let (name, points) = &series.fields[0];
    assert_eq!(name, "cpu_percent");
    #[expect(clippy::cast_possible_truncation, reason = "they are small")]
    let whole = |value: f64| value.round() as i64;
    points.iter().map(|[average, largest]| Some([whole((*average)?), whole((*largest)?)])).collect()
}

#[test]
fn recent_samples_have_fine_resolution_and_old_ones_are_downsampled() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("series.sqlite");
    let mut store = Store::open(&path).expect("it opens");
    // One hour, and two hours two days later: alternating values of 10 and 30, with a gap of ten minutes.
    let days = 2 * 86_400 + 60;
    let gap = days - 1_200..days - 600;
    let seen = |second: &u64| (*second < 3_600 || *second >= days - 7_200) && !gap.contains(second);
    for second in (0..days).step_by(10).filter(seen) {
        let value = if second / 10 % 2 == 0 { 10.0 } else { 30.0 };
        store.write(BEGIN + second, &[sample(value)]).expect("it writes");
    }
    drop(store);
    let mode = std::fs::metadata(&path).expect("it is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "others read it");
    let store = Store::open(&path).expect("it opens again");
    let now = BEGIN + days;
    let read = |from, to, points| store.read(&wanted(from, to, points), now).expect("it reads").expect("it is known");
    let last = read(now - 40, now, 100);
    assert_eq!((last.from, last.step), (now - 40, 10));
    assert_eq!(cpu(&last), [Some([10, 10]), Some([30, 30]), Some([10, 10]), Some([30, 30])]);
    let hour = read(now - 1_800, now, 3);
    assert_eq!((hour.step, cpu(&hour)), (600, vec![Some([20, 30]), None, Some([20, 30])]));
    let older = read(BEGIN, BEGIN + 1_800, 10);
    assert_eq!((older.step, cpu(&older)), (900, vec![Some([20, 30]); 2]), "what is fine is kept for a day at most");
    let unknown = SeriesQuery { object: "nobody".to_owned(), ..wanted(0, 1, 1) };
    assert_eq!(store.read(&unknown, now).expect("it reads"), None);
    let pages = std::fs::metadata(&path).expect("it is there").len();
    assert!(pages < 200_000, "{pages} bytes for one object");
}

#[test]
fn a_temporary_clock_jump_loses_little_history() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut store = Store::open(&folder.path().join("series.sqlite")).expect("it opens");
    let year = 365 * 86_400;
    let now = 4 * 3_600;
    let times = (0..3_600).chain(year..year + 120).chain(3_600..now);
    for second in times.step_by(10) {
        store.write(BEGIN + second, &[sample(10.0)]).expect("it writes");
    }
    for from in [BEGIN + 1_800, BEGIN + 3_600] {
        let series = store.read(&wanted(from, from + 600, 10), BEGIN + now).expect("it reads").expect("it is known");
        assert_eq!((series.step, cpu(&series)), (60, vec![Some([10, 10]); 10]), "from {from}");
    }
}

#[test]
fn an_object_expires_with_its_last_row_and_can_be_added_again() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("series.sqlite");
    let mut store = Store::open(&path).expect("it opens");
    let of = |object: &str| Sample { object: object.to_owned(), ..sample(10.0) };
    let (day, kept) = (86_400, STEPS[3].kept);
    store.write(BEGIN, &[of("web"), of("db"), of("old")]).expect("it writes");
    store.write(BEGIN + day, &[of("db")]).expect("it writes");
    store.write(BEGIN + 2 * day, &[]).expect("it writes");
    let later = BEGIN + kept + day / 2;
    store.write(later, &[of("web")]).expect("it writes");
    let beside = rusqlite::Connection::open(&path).expect("the same file");
    let names = || {
        let mut names = beside.prepare("SELECT name FROM object ORDER BY name").expect("a table");
        names.query_map([], |row| row.get(0)).expect("rows").collect::<Result<Vec<String>, _>>().expect("names")
    };
    assert_eq!(names(), ["db", "web"], "one was measured a day later, and one is again");
    store.write(later + 10, &[of("old")]).expect("it writes");
    let wanted = SeriesQuery { object: "old".to_owned(), ..wanted(later, later + 20, 2) };
    let back = store.read(&wanted, later + 20).expect("it reads").expect("it is known");
    assert_eq!(cpu(&back), [None, Some([10, 10])]);
}

#[test]
fn a_failed_write_does_not_mix_up_objects() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("series.sqlite");
    let mut store = Store::open(&path).expect("it opens");
    let beside = rusqlite::Connection::open(&path).expect("the same file");
    let full = "CREATE TRIGGER full BEFORE INSERT ON step_10 BEGIN SELECT RAISE(ABORT, 'full'); END";
    beside.execute_batch(full).expect("a trigger");
    store.write(BEGIN, &[sample(1.0)]).expect_err("there is no room");
    beside.execute_batch("DROP TRIGGER full").expect("it was there");
    let values = vec![("disk free".to_owned(), 30.0), ("load".to_owned(), 40.0)];
    let other = Sample { object: "db".to_owned(), values };
    store.write(BEGIN, &[other, sample(20.0)]).expect("there is room again");
    let read = |object: &str| {
        let wanted = SeriesQuery { object: object.to_owned(), ..wanted(BEGIN, BEGIN + 10, 1) };
        let fields = store.read(&wanted, BEGIN + 10).expect("it reads").expect("it is known").fields;
        let value = |points: &[[Option<f64>; 2]]| points[0][0].map(|value| format!("{value:.0}"));
        fields.into_iter().map(|(name, points)| (name, value(&points).unwrap_or_default())).collect::<Vec<_>>()
    };
    let said = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    assert_eq!(read("web"), [said("cpu_percent", "20")]);
    assert_eq!(read("db"), [said("disk free", "30"), said("load", "40")]);
}

#[test]
fn fields_can_be_added_later_and_a_foreign_database_is_rejected() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut store = Store::open(&folder.path().join("series.sqlite")).expect("it opens");
    store.write(BEGIN, &[sample(1.0)]).expect("it writes");
    let more = Sample { values: vec![("load_1".to_owned(), 2.0)], ..sample(0.0) };
    store.write(BEGIN + STEPS[0].seconds, &[more]).expect("it writes");
    let wanted = SeriesQuery { fields: vec!["load_1".to_owned()], ..wanted(BEGIN, BEGIN + 20, 10) };
    let series = store.read(&wanted, BEGIN + 20).expect("it reads").expect("it is known");
    let points: Vec<bool> = series.fields[0].1.iter().map(|[average, _]| average.is_some()).collect();
    assert_eq!(points, [false, true]);
    let foreign = folder.path().join("other.sqlite");
    let other = rusqlite::Connection::open(&foreign).expect("a database");
    other.execute_batch("CREATE TABLE mine (x)").expect("a table");
    assert!(matches!(Store::open(&foreign), Err(StoreError::Foreign)));
}
