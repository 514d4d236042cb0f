//! Whether the program's hot code lies together (docs/decisions/0103).

use std::fs::File;

use object::read::elf::ElfFile64;
use object::{Endianness, Object, ReadCache};

/// BOLT adds this section to the programs that it rewrites. That happens after the build, so no constant can tell.
const BOLT_NOTE: &str = ".note.bolt_info";

fn has_section(name: &str) -> Option<bool> {
    let program = ReadCache::new(File::open("/proc/self/exe").ok()?);
    Some(ElfFile64::<Endianness, _>::parse(&program).ok()?.section_by_name(name).is_some())
}

/// The words for `meridian version`.
pub(crate) fn of_this_program() -> &'static str {
    match has_section(BOLT_NOTE) {
        Some(true) => "code laid out",
        Some(false) => "code not laid out",
        None => "layout unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sections_of_the_running_program_are_read() {
        assert_eq!(has_section(".text"), Some(true));
        assert_eq!(of_this_program(), "code not laid out");
    }
}
