//! Decides which of the resources with one name another resource means.
//!
//! A name is unique only within a region and an account. Version 6 of the AWS provider gives each resource a `region`,
//! and an existing one also has an ARN. Otherwise only the provider configurations distinguish resources. Where doubt
//! remains, the caller gets every possibility, and so checks the worst case.

use crate::verify::terraform::document::TerraformResource;
use crate::verify::terraform::reader::ResourceReader;

pub(super) fn region_of(item: &TerraformResource) -> Option<&str> {
    item.text("region").or_else(|| arn_field(item, 3))
}

fn account_of(item: &TerraformResource) -> Option<&str> {
    arn_field(item, 4)
}

fn arn_field(item: &TerraformResource, index: usize) -> Option<&str> {
    item.text("arn")?.split(':').nth(index).filter(|field| !field.is_empty())
}

/// Returns `None` unless both are known.
fn are_equal(one: Option<&str>, other: Option<&str>) -> Option<bool> {
    Some(one? == other?)
}

/// Whether two resources are certainly in different regions or accounts.
pub(super) fn are_apart(one: &TerraformResource, other: &TerraformResource) -> bool {
    [region_of, account_of].iter().any(|field| are_equal(field(one), field(other)) == Some(false))
}

/// Returns the `namesakes` that the attribute of `item` at `path` may mean. `None` among them stands for a resource
/// outside the document, so the result is never empty.
pub(super) fn choose<'a>(
    reader: &ResourceReader<'a>,
    item: &'a TerraformResource,
    path: &[&str],
    mut namesakes: Vec<&'a TerraformResource>,
) -> Vec<Option<&'a TerraformResource>> {
    namesakes.retain(|other| !are_apart(item, other));
    let Some(first) = namesakes.first() else { return vec![None] };

    let referenced = reader.candidates(item, path, &[&first.kind]);
    let is_referenced = |other: &&TerraformResource| referenced.iter().any(|one| one.address == other.address);
    let is_beside = |other: &&'a TerraformResource| {
        are_equal(account_of(item), account_of(other)).is_some()
            || are_equal(reader.provider_of(item), reader.provider_of(other)) != Some(false)
    };

    // A reference may only borrow the name of a resource in another region, so the provider counts first.
    let mut chosen: Vec<_> = namesakes.iter().copied().filter(is_beside).collect();
    if chosen.is_empty() {
        chosen.extend(namesakes.iter().copied().filter(is_referenced));
    }
    if chosen.is_empty() {
        return namesakes.into_iter().map(Some).chain([None]).collect();
    }
    chosen.into_iter().map(Some).collect()
}
