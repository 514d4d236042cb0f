//! The editions of the parser's and the dictionaries' rules.

/// The rules by which words become lexemes. Indexes store lexemes, so all nodes of a cluster must follow the same ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Edition {
    /// The rules before cluster version 6: other marks, the libraries' stems as they are, and lexemes of any length.
    /// The options of a headline have no `E'...'`, and halve backslashes in double quotes too.
    /// Joined documents keep the greatest weight at the last position.
    Earlier,
    Current,
    /// The current rules with the stems of PostgreSQL 18. An index that has them records its `postgres_version`.
    Of18,
}
