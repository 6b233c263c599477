//! Reads from a `terragrunt.hcl` whether Terragrunt plans its directory.
//!
//! Only literal values count. Included files are not read.

use hcl_edit::expr::Expression;
use hcl_edit::structure::{Block, Body};

use super::evaluator::expression_of;
use super::modules::parse_file;

/// The role of a `terragrunt.hcl`. Nothing is known about one that cannot be parsed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UnitFile {
    /// Whether it may only hold settings for other files to include: it includes none, and has no fixed `source`.
    pub may_be_root: bool,
    /// Whether `skip` or an `exclude` block always keeps it from being planned.
    pub is_excluded: bool,
}

impl UnitFile {
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let Ok(body) = parse_file(text) else { return Self::default() };

        let has_fixed_source =
            |block: &Block| expression_of(&block.body, "source").and_then(Expression::as_str).is_some();
        let may_be_root = !body.has_blocks("include") && !body.get_blocks("terraform").any(has_fixed_source);
        let is_excluded = is_true(&body, "skip") || body.get_blocks("exclude").any(excludes_plans);
        Self { may_be_root, is_excluded }
    }
}

fn excludes_plans(block: &Block) -> bool {
    let actions = expression_of(&block.body, "actions").and_then(Expression::as_array);
    let covers_plans = |action: &Expression| matches!(action.as_str(), Some("plan" | "all" | "all_except_output"));
    is_true(&block.body, "if") && actions.is_some_and(|actions| actions.iter().any(covers_plans))
}

fn is_true(body: &Body, name: &str) -> bool {
    expression_of(body, name).and_then(Expression::as_bool) == Some(true)
}
