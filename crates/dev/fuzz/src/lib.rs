//! Fuzz targets as ordinary tests. They check a property of a decoder with every input of a committed corpus, and with
//! many random edits of these inputs.
//!
//! The corpus is in `corpus/<target>` in the crate of the decoder. It contains real messages, and inputs that once
//! caused a defect. By default, every run is the same. `ACP_TIMES` multiplies the number of inputs, and `ACP_SEED` sets
//! the random seed. There is no guidance by coverage, because that needs instrumented builds. Edits start from valid
//! messages, so they still reach deep code.
//!
//! **Invariant**: the output of a failed run is sufficient to repeat it.

mod edit;
mod memory;

use std::{fs, path::Path};

use proptest::{
    collection::vec,
    prelude::{Strategy, any},
    sample::Index,
    test_runner::{Config, RngAlgorithm, TestError, TestRng, TestRunner},
};

pub use memory::peak_bytes;

use edit::Edit;

/// Default number of generated inputs per target. All targets together take seconds.
const CASES: u32 = 400;
/// Maximum number of edits per generated input.
const EDITS_MAX: usize = 6;
/// Minimum size of a corpus. A smaller one means that the path is wrong.
const CORPUS_MIN: usize = 3;
/// Maximum number of steps to shrink a failing input.
const SHRINK_STEPS_MAX: u32 = 2_000;

/// Checks a property with the inputs in `corpus/<target>` and with edits of them. `property` panics if an input
/// violates it. `crate_dir` is the caller's `env!("CARGO_MANIFEST_DIR")`.
///
/// # Panics
/// Panics if an input violates the property.
pub fn check(crate_dir: &str, target: &str, property: impl Fn(&[u8])) {
    let cases = CASES.saturating_mul(acp_dev_seeded_rng::times());
    check_with(crate_dir, target, cases, acp_dev_seeded_rng::seed().unwrap_or_default(), property);
}

fn check_with(crate_dir: &str, target: &str, cases: u32, seed: u64, property: impl Fn(&[u8])) {
    let folder = Path::new(crate_dir).join("corpus").join(target);
    let corpus = read(&folder);
    for (name, input) in &corpus {
        // The property may panic without naming the input.
        eprintln!("corpus/{target}/{name}");
        property(input);
    }
    let inputs: Vec<Vec<u8>> = corpus.into_iter().map(|(_, input)| input).collect();
    let mut runner = TestRunner::new_with_rng(config(cases), rng(seed));
    let made = (any::<Index>(), vec(edit::strategy(), 1..=EDITS_MAX))
        .prop_map(|(start, edits)| FuzzInput { bytes: apply(&edits, &inputs[start.index(inputs.len())], &inputs) });
    let outcome = runner.run(&made, |made| {
        property(&made.bytes);
        Ok(())
    });
    match outcome {
        Ok(()) => {}
        Err(TestError::Abort(reason)) => panic!("{target}: the run ended: {reason}"),
        Err(TestError::Fail(reason, made)) => {
            let text = made.bytes.escape_ascii();
            panic!(
                "{target}: {reason}\nfor the input below; fix the decoder and add it to {}\n{text}",
                folder.display()
            );
        }
    }
}

/// An input that is displayed as text.
#[derive(Clone)]
struct FuzzInput {
    bytes: Vec<u8>,
}

impl std::fmt::Debug for FuzzInput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "b\"{}\"", self.bytes.escape_ascii())
    }
}

fn apply(edits: &[Edit], start: &[u8], inputs: &[Vec<u8>]) -> Vec<u8> {
    edits.iter().fold(start.to_vec(), |bytes, edit| edit.apply(bytes, inputs))
}

fn read(folder: &Path) -> Vec<(String, Vec<u8>)> {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut corpus: Vec<_> = entries
        .map(|entry| {
            let entry = entry.expect("the folder can be read");
            (entry.file_name().display().to_string(), fs::read(entry.path()).expect("the corpus is readable"))
        })
        .collect();
    corpus.sort();
    assert!(corpus.len() >= CORPUS_MIN, "{} has {} inputs", folder.display(), corpus.len());
    corpus
}

fn config(cases: u32) -> Config {
    Config { cases, failure_persistence: None, max_shrink_iters: SHRINK_STEPS_MAX, ..Config::default() }
}

fn rng(number: u64) -> TestRng {
    let mut seed = [7; 32];
    seed[..8].copy_from_slice(&number.to_le_bytes());
    TestRng::from_seed(RngAlgorithm::ChaCha, &seed)
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    const HERE: &str = env!("CARGO_MANIFEST_DIR");

    #[test]
    fn a_defect_is_found_and_its_input_is_printed() {
        let deep = |input: &[u8]| {
            let text = String::from_utf8_lossy(input);
            let is_call = text.starts_with("{\"method\":\"") && text.ends_with('}');
            assert!(!(is_call && text.contains("4294967296")), "too large a number");
        };
        let found = catch_unwind(AssertUnwindSafe(|| super::check_with(HERE, "sample", super::CASES, 0, deep)))
            .expect_err("it is there");
        let said = found.downcast::<String>().expect("a text");
        assert!(said.contains("corpus/sample\n{\\\"method") && said.contains("4294967296"), "{said}");
    }

    #[test]
    fn every_run_checks_the_same_inputs() {
        let seen = || {
            let inputs = std::cell::RefCell::new(Vec::new());
            super::check_with(HERE, "sample", super::CASES, 0, |input| inputs.borrow_mut().push(input.to_vec()));
            inputs.into_inner()
        };
        let first = seen();
        assert_eq!(first.len(), 3 + super::CASES as usize);
        assert!(first == seen(), "two runs differ");
    }
}
