//! Reads the names on which alerts and mutes depend: metrics with their labels, and health rules.

use anyhow::{Result, ensure};

use super::{
    Product,
    model::{Interface, Record, Type, names},
};
use crate::docs;

/// Reads the tables of the manual. A test of the service `api` compares them with the exported metrics.
pub(super) fn read_metrics(product: &Product<'_>) -> Result<Interface> {
    let page = docs::read(&product.sources.join("docs/reference/metrics.md"))?;
    let metrics = page.lines().filter_map(|row| {
        let mut cells = row.strip_prefix("| `")?.split('|');
        let name = cells.next()?.trim_end_matches([' ', '`']);
        Some((name.to_owned(), Type::object(names(cells.next()?.split('`').skip(1).step_by(2)))))
    });
    let metrics: Record = metrics.collect();
    ensure!(!metrics.is_empty(), "the page has no metrics");
    Ok(metrics.into())
}

/// Reads the rules from their declarations, because nothing compares the manual with them.
pub(super) fn read_rules(product: &Product<'_>) -> Result<Interface> {
    let directory = product.sources.join("crates/core/health/src");
    let files = docs::files(&directory)?.into_iter().map(|file| docs::read(&directory.join(file)));
    let rules = rules(&files.collect::<Result<String>>()?);
    ensure!(!rules.is_empty(), "the sources declare no rules");
    Ok(rules.into())
}

/// Finds the names in `rule("NAME", ...)` and `rule(CONSTANT, ...)`.
fn rules(code: &str) -> Record {
    let arguments = code.split(" rule(").skip(1).filter_map(|rest| Some(rest.split_once(',')?.0.trim()));
    names(arguments.filter_map(|argument| {
        let constant = || Some(code.split_once(&format!("const {argument}: &str = \""))?.1);
        argument.strip_prefix('"').or_else(constant)?.split('"').next()
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_named_by_a_literal_or_a_constant() {
        let code = r#"const A: Rule = rule("away", 5); const M: &str = "majority"; const B: Rule = rule(M, 1); fn rule(name: &str, "#;
        assert_eq!(rules(code).into_keys().collect::<Vec<_>>(), ["away", "majority"]);
    }
}
