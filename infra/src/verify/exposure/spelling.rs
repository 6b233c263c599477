//! Recognizes a name in a policy as a misspelling of a group's.
//!
//! One policy serves many stacks, whose groups have similar names on purpose, such as `app-1` and `app-2`, or `prod-db`
//! and `prod-lb`. Only what looks like a slip counts: other separators or capitals, or one typing error in one word.

use super::index::InventoryIndex;
use super::inventory::InventoryGroup;

/// Two words with fewer letters are different words if one letter differs.
const MIN_WORD_LENGTH: usize = 4;

/// Returns a group whose name or address is nearly `name`.
pub(super) fn similar_group<'a>(index: &InventoryIndex<'a>, name: &str) -> Option<&'a InventoryGroup> {
    let is_similar = |group: &&InventoryGroup| {
        [&group.name, &group.label].into_iter().chain(&group.aliases).any(|known| is_misspelling(name, known))
    };
    index.inventory.groups.iter().find(is_similar)
}

fn is_misspelling(written: &str, known: &str) -> bool {
    let (written, known) = (words(written), words(known));
    if written.concat() == known.concat() {
        return !known.is_empty();
    }

    let differing: Vec<_> = written.iter().zip(&known).filter(|(one, other)| one != other).collect();
    matches!(differing[..], [(one, other)] if written.len() == known.len() && is_typing_error(one, other))
}

fn words(name: &str) -> Vec<String> {
    name.split(|letter: char| !letter.is_alphanumeric())
        .filter(|word| !word.is_empty())
        .map(str::to_lowercase)
        .collect()
}

fn is_typing_error(one: &str, other: &str) -> bool {
    let digits = |word: &str| word.chars().filter(char::is_ascii_digit).collect::<String>();
    let is_swap = strsim::levenshtein(one, other) == 2;
    let is_long = one.chars().count().max(other.chars().count()) >= MIN_WORD_LENGTH;
    strsim::osa_distance(one, other) == 1 && digits(one) == digits(other) && (is_long || is_swap)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slips_are_misspellings_and_siblings_are_not() {
        for (one, other, expected) in [
            ("production_db", "production-db", true),
            ("ProductionDB", "production-db", true),
            ("prodution-db", "production-db", true),
            ("production-bd", "production-db", true),
            ("production-dbs", "production-db", false),
            ("aws_security_group.databse", "aws_security_group.database", true),
            ("production-lb", "production-db", false),
            ("staging-db", "production-db", false),
            ("worker-1", "worker-2", false),
            ("worker12", "worker21", false),
            ("app-a", "app-b", false),
            ("db-east", "db-west", false),
            ("db", "db-replica", false),
            ("sg-0123456789abcdef0", "sg-0123456789abcdef1", false),
            ("-", "", false),
        ] {
            assert_eq!([is_misspelling(one, other), is_misspelling(other, one)], [expected; 2], "{one} and {other}");
        }
    }
}
