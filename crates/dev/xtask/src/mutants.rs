//! `mutants`: checks that the tests can fail. Each patch in `crates/dev/xtask/mutants` adds one defect and names the
//! test that must detect it. The README of that directory describes the format.
//!
//! The defects are chosen by hand, because these are the mistakes that matter. None are generated.
//!
//! **Invariant**: the checkout and its build do not change. A patch is applied and built in an overlay.

mod build;
mod overlay;
mod patch;
mod run;

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, bail, ensure};

pub(crate) use self::patch::names;
use self::{
    build::TestProgram,
    patch::{Mutant, PATCHES, Selection},
    run::Verdict,
};
use crate::{check, command::lock, needs_root, out};

/// Time limit of a test without a defect.
const UNBROKEN_LIMIT: Duration = Duration::from_mins(20);
/// A test hangs, and so has detected the defect, if it takes this factor longer than without it, plus this time.
const HANG_FACTOR: u32 = 4;
const HANG_MIN: Duration = Duration::from_secs(60);

/// State that the mutants of one run share.
#[derive(Debug, Default)]
pub(crate) struct Sandbox {
    /// Test programs of the checkout's build
    programs: Vec<TestProgram>,
    /// Tests that have passed without a defect, with their durations
    verified: BTreeMap<Selection, Duration>,
}

impl Sandbox {
    /// Applies a patch, and fails if its test does not detect the defect.
    pub(crate) fn test(&mut self, name: &str) -> Result<()> {
        let mutant = Mutant::read(name)?;
        let _lock = lock("mutants")?;
        if self.programs.is_empty() {
            self.programs = build::unbroken()?;
        }
        let programs = build::select(&self.programs, &mutant.test)?;
        let limit = self.verify(&programs, &mutant.test)? * HANG_FACTOR + HANG_MIN;
        out::step(name, |note| {
            let outcome = overlay::within(|| {
                mutant.apply()?;
                let broken = build::again(&programs, &mutant.test.package)?;
                run::tests(&broken, &mutant.test.arguments, limit)
            })?;
            *note = match outcome.verdict {
                Verdict::Failed(tests) => format!("caught by {}", tests.join(", ")),
                Verdict::Hung => "the test hung".to_owned(),
                Verdict::Passed => bail!("the test has not detected the defect: {}", mutant.defect),
            };
            Ok(())
        })
    }

    /// Returns the duration of a test without a defect. Its failure proves nothing unless it passes then.
    fn verify(&mut self, programs: &[TestProgram], test: &Selection) -> Result<Duration> {
        if let Some(duration) = self.verified.get(test) {
            return Ok(*duration);
        }
        let outcome = run::tests(programs, &test.arguments, UNBROKEN_LIMIT)?;
        ensure!(outcome.verdict == Verdict::Passed, "the test does not pass without a defect:\n{}", outcome.log);
        self.verified.insert(test.clone(), outcome.duration);
        Ok(outcome.duration)
    }
}

/// Applies every patch, or those whose names contain one of the words, and fails if a test does not detect its defect.
pub(crate) fn mutants(words: &[String]) -> Result<()> {
    needs_root("building a mutant (an overlay mount)")?;
    let mut names = names()?;
    for word in words {
        ensure!(
            names.iter().any(|name| name.contains(word.as_str())),
            "no patch in {PATCHES} has {word:?} in its name"
        );
    }
    names.retain(|name| words.is_empty() || words.iter().any(|word| name.contains(word.as_str())));
    check::build()?;
    let mut sandbox = Sandbox::default();
    let failures: Vec<String> =
        names.iter().filter_map(|name| sandbox.test(name).err().map(|error| format!("{name}: {error:#}"))).collect();
    if !failures.is_empty() {
        bail!("{} of {} mutants were not caught:\n{}", failures.len(), names.len(), failures.join("\n"));
    }
    Ok(())
}

/// Checks the patches without running tests: each must have its description and apply to the checkout.
pub(crate) fn findings() -> Result<Vec<String>> {
    let mut found = Vec::new();
    for name in names()? {
        if let Err(error) = Mutant::read(&name).and_then(|mutant| mutant.check()) {
            found.push(format!("{PATCHES}/{name}.patch: {error:#}"));
        }
    }
    Ok(found)
}
