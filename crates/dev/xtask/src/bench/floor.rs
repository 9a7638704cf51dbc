//! Floors of benchmarks: a figure may not become worse than its last recorded value by more than its noise.
//!
//! A figure with a peer is judged by its ratio, which depends less on the machine. One without a peer depends on it, so it
//! fails only if it also misses its goal, and its floor follows the peers of its benchmark to a slower machine.

use super::figures::{Figure, Report, Row};

/// Least factor by which two runs may differ.
const NOISE_MIN: f64 = 1.3;

/// Least factor by which runs on different processors may differ. Two programs do not gain the same from a newer one.
const NOISE_OF_PROCESSORS: f64 = 2.0;

/// Returns a sentence for each figure of the report that is worse than its floor.
pub(super) fn findings(report: &Report, stored: &[Row], processors: &str) -> Vec<String> {
    let mut earlier: Vec<&Row> = stored.iter().filter(|row| row.bench == report.bench).collect();
    let mut pairs = Vec::new();
    for figure in &report.figures {
        // Figures with the same name follow each other in the same order in each run.
        let Some(index) = earlier.iter().position(|row| row.figure.name == figure.name) else { continue };
        pairs.push((figure, earlier.remove(index)));
    }
    let slowdown = slowdown(&pairs);
    pairs.into_iter().filter_map(|(figure, last)| finding(figure, last, slowdown, processors)).collect()
}

/// Returns the factor by which all peers are slower than in the recorded run, or 1.
fn slowdown(pairs: &[(&Figure, &Row)]) -> f64 {
    let of_peer = |(figure, last): &(&Figure, &Row)| {
        let change = figure.peer? / last.figure.peer?;
        Some(if figure.is_rate() { change.recip() } else { change })
    };
    pairs.iter().filter_map(of_peer).reduce(f64::min).map_or(1.0, |least| least.max(1.0))
}

fn finding(figure: &Figure, last: &Row, slowdown: f64, processors: &str) -> Option<String> {
    let (what, now, before, slowdown) = match (figure.peer, last.figure.peer) {
        // Such a ratio also rises if the costs that do not depend on the size fall.
        _ if figure.is_growth && figure.meets_goal => return None,
        (Some(peer), Some(last_peer)) => ("its ratio", figure.ours / peer, last.figure.ours / last_peer, 1.0),
        (None, None) if !figure.meets_goal => ("it", figure.ours, last.figure.ours, slowdown),
        _ => return None,
    };
    let least = if last.processors == processors { NOISE_MIN } else { NOISE_OF_PROCESSORS };
    let noise = figure.noise.map_or(least, |noise| noise.max(least)) * slowdown;
    let floor = if figure.is_rate() { before / noise } else { before * noise };
    let is_worse = if figure.is_rate() { now < floor } else { now > floor };
    is_worse.then(|| {
        format!("{}: {what} is {now:.3}, was {before:.3} at {}, and its floor is {floor:.3}", figure.name, last.commit)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn beside(ours: f64, peer: f64, unit: &str) -> Figure {
        Figure { name: "a".into(), ours, peer: Some(peer), unit: unit.into(), ..Figure::default() }
    }

    fn alone(ours: f64, goal: f64) -> Figure {
        Figure { name: "a".into(), ours, goal: Some(goal), meets_goal: ours <= goal, ..Figure::default() }
    }

    fn judged(before: &[Figure], now: &[Figure]) -> Vec<String> {
        let report = |figures: &[Figure]| Report { bench: "b".into(), figures: figures.to_vec() };
        findings(&report(now), &report(before).rows("c1", "day1", "old"), "old")
    }

    #[test]
    fn a_ratio_may_differ_more_on_another_processor() {
        let report = |ours| Report { bench: "b".into(), figures: vec![beside(ours, 10.0, "ms")] };
        let stored = report(10.0).rows("c1", "day1", "old");
        for (ours, processors, failures) in [(19.0, "old", 1), (19.0, "new", 0), (21.0, "new", 1)] {
            assert_eq!(findings(&report(ours), &stored, processors).len(), failures, "{ours} {processors}");
        }
    }

    #[test]
    fn a_ratio_may_not_get_worse_than_its_noise() {
        let fallen = judged(&[beside(110.0, 100.0, "writes/s")], &[beside(440.0, 1000.0, "writes/s")]);
        assert_eq!(fallen, ["a: its ratio is 0.440, was 1.100 at c1, and its floor is 0.846"]);
        for (ours, unit, failures) in
            [(80.0, "1/s", 0), (70.0, "1/s", 1), (900.0, "1/s", 0), (125.0, "ms", 0), (135.0, "ms", 1)]
        {
            assert_eq!(
                judged(&[beside(10.0, 10.0, unit)], &[beside(ours, 100.0, unit)]).len(),
                failures,
                "{ours} {unit}"
            );
        }
    }

    #[test]
    fn a_noisy_figure_has_a_lower_floor() {
        let noisy = |ours| [Figure { noise: Some(2.0), ..beside(ours, 10.0, "ms") }];
        assert_eq!([19.0, 21.0].map(|ours| judged(&noisy(10.0), &noisy(ours)).len()), [0, 1]);
    }

    #[test]
    fn a_figure_without_a_peer_fails_only_if_it_also_misses_its_goal() {
        for (before, now, failures) in [(10.0, 49.0, 0), (10.0, 51.0, 1), (60.0, 70.0, 0), (60.0, 80.0, 1)] {
            assert_eq!(judged(&[alone(before, 50.0)], &[alone(now, 50.0)]).len(), failures, "{before} {now}");
        }
    }

    #[test]
    fn the_floor_of_a_figure_without_a_peer_follows_the_peers_to_a_slower_machine() {
        let run = |[first, second]: [f64; 2], ours| {
            [beside(first, first, "ms"), beside(second, second, "1/s"), alone(ours, 1.0)]
        };
        for (peers, ours, failures) in
            [([20.0, 5.0], 25.0, 0), ([20.0, 5.0], 27.0, 1), ([20.0, 10.0], 14.0, 1), ([5.0, 20.0], 12.0, 0)]
        {
            assert_eq!(judged(&run([10.0, 10.0], 10.0), &run(peers, ours)).len(), failures, "{peers:?} {ours}");
        }
    }

    #[test]
    fn growth_fails_only_if_it_also_misses_its_goal() {
        let growth = |ours| [Figure { is_growth: true, meets_goal: ours <= 12.0, ..beside(ours, 1.0, "ms") }];
        for (before, now, failures) in [(2.0, 9.0, 0), (2.0, 13.0, 1), (15.0, 19.0, 0), (15.0, 20.0, 1)] {
            assert_eq!(judged(&growth(before), &growth(now)).len(), failures, "{before} {now}");
        }
    }

    #[test]
    fn figures_of_one_name_have_their_own_floors_and_a_new_one_has_none() {
        let before = [beside(1.0, 1.0, "ms"), beside(9.0, 1.0, "ms")];
        assert!(judged(&before, &[&before[..], &[beside(99.0, 1.0, "ms")]].concat()).is_empty());
        assert_eq!(judged(&before, &[beside(9.0, 1.0, "ms"), beside(9.0, 1.0, "ms")]).len(), 1);
    }
}
