//! Reads the `.tf` files behind a plan, for what its JSON omits: locals, dynamic blocks, expressions and line numbers.
//!
//! `modules` finds and parses the files, `value` is a partly known value, `functions` implements Terraform's functions
//! on such values, and `evaluator` evaluates expressions. A value that the plan knows is never taken from the source.
//! `unit_file` reads a `terragrunt.hcl`.

mod evaluator;
mod functions;
mod modules;
mod unit_file;
mod value;

pub(super) use evaluator::{Evaluator, NestedBlock};
pub use modules::SourceFiles;
pub(super) use modules::TerraformSource;
pub use unit_file::UnitFile;
pub(super) use value::PartialValue;
