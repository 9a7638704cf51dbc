use serde_json::json;

use super::{reader::Page, *};

/// Time of all events in tests that do not depend on the time.
const NOW: BootInstant = BootInstant::from_millis(1);

fn message(number: u64) -> Message {
    let r#type = "m".parse().expect("a name");
    Message {
        r#type,
        source: "s".to_owned(),
        sequence: Some(number),
        time: None,
        body: json!({ "text": "x".repeat(1000) }),
    }
}

/// Reads everything from a place to the end.
fn rest(segments: &watch::Receiver<Segments>, place: &mut Cursor) -> Page {
    let mut all = Page::default();
    loop {
        let page = read(&segments.borrow(), place, 7, u64::MAX).expect("readable");
        all.missed += page.missed;
        if page.messages.is_empty() {
            return all;
        }
        all.messages.extend(page.messages);
    }
}

#[test]
fn appended_messages_are_read_in_order_after_a_crash() {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut queue, seen) = Queue::open(directory.path(), Config::default(), NOW).expect("new");
    queue.append(5, NOW, &[message(1), message(2)]).expect("room");
    let path = queue.segments[0].path.clone();
    drop(queue);
    // The first message is damaged, and the third was incomplete at the crash.
    let mut text = fs::read(&path).expect("there");
    text[0] = b'?';
    text.extend(b"{\"taken_ms\":5,\"mess");
    fs::write(&path, text).expect("room");
    let (mut again, seen_again) = Queue::open(directory.path(), Config::default(), NOW).expect("mended");
    again.append(6, NOW, &[message(3)]).expect("room");
    let read = rest(&seen_again, &mut Cursor::at(1));
    let numbers: Vec<_> = read.messages.iter().map(|(number, stored)| (*number, stored.message.sequence)).collect();
    assert_eq!((numbers, read.missed), (vec![(2, Some(2)), (3, Some(3))], 1));
    assert_eq!(bounds(&seen.borrow()), (1, 3));
}

#[test]
fn oldest_messages_are_dropped_and_counted_as_missed_for_slow_readers() {
    let directory = tempfile::tempdir().expect("a directory");
    let config = Config { queue_bytes_max: 1 << 20, ..Config::default() };
    let (mut queue, seen) = Queue::open(directory.path(), config, NOW).expect("new");
    let (mut slow, mut quick) = (Cursor::at(1), Cursor::at(1));
    let (mut read, total) = (0, 2_000);
    for first in (1..=total).step_by(20) {
        queue.append(first, NOW, &(first..first + 20).map(message).collect::<Vec<_>>()).expect("room");
        read += rest(&seen, &mut quick).messages.len() as u64;
    }
    assert_eq!(read, total);
    let late = rest(&seen, &mut slow);
    assert!(late.missed > 500 && late.missed + late.messages.len() as u64 == total, "{}", late.missed);
    let bytes: u64 = fs::read_dir(directory.path())
        .expect("there")
        .map(|file| file.expect("a file").metadata().expect("there").len())
        .sum();
    assert!(bytes <= 1 << 20, "{bytes}");
    let mut append = |taken_ms, now| {
        queue.append(taken_ms, now, &[message(0)]).expect("room");
        bounds(&seen.borrow()).0
    };
    let kept = append(total, NOW);
    assert_eq!(append(u64::MAX, NOW), kept, "a host's clock that is ahead costs nothing");
    let later = NOW + config.age_max() + std::time::Duration::from_secs(1);
    assert!(append(total, later) > total - 60, "old ones go although there is room");
}

#[test]
fn externally_deleted_segments_do_not_block_readers_or_writers() {
    let directory = tempfile::tempdir().expect("a directory");
    let config = Config { queue_bytes_max: 1 << 20, ..Config::default() };
    let (mut queue, seen) = Queue::open(directory.path(), config, NOW).expect("new");
    (1..=200).for_each(|number| queue.append(5, NOW, &[message(number)]).expect("room"));
    let files: Vec<PathBuf> = queue.segments.iter().map(|segment| segment.path.clone()).collect();
    let [first, _, middle, .., emptied, last] = files.as_slice() else { panic!("{files:?}") };
    [first, middle, last].into_iter().for_each(|file| fs::remove_file(file).expect("it is there"));
    fs::write(emptied, "").expect("it is there");
    let mut place = Cursor::at(1);
    let mut read_on = || {
        let (mut numbers, mut missed) = (Vec::new(), 0);
        while place.next < bounds(&seen.borrow()).1 {
            let page = read(&seen.borrow(), &mut place, 7, u64::MAX).expect("readable");
            numbers.extend(page.messages.iter().map(|(number, _)| *number));
            missed += page.missed;
        }
        (numbers, missed)
    };
    let (numbers, missed) = read_on();
    assert!(missed > 0 && numbers.len() as u64 + missed == 200, "{missed}");
    (201..=240).for_each(|number| queue.append(5, NOW, &[message(number)]).expect("room"));
    assert_eq!(read_on(), ((201..=240).collect::<Vec<u64>>(), 0));
}
