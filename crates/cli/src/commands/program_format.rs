//! The machine that a compiled program is for.

/// Each architecture's name in node attributes, its name in Nix systems, and its ELF machine number.
pub(super) const ARCHITECTURES: [(&str, &str, u16); 3] = [("amd64", "x86_64", 62), ("arm64", "aarch64", 183), ("riscv64", "riscv64", 243)];

/// The format of a compiled program.
#[derive(Debug, PartialEq)]
pub(super) enum Format {
    /// A Linux program for this architecture.
    Elf(&'static str),
    MachO,
}

pub(super) fn parse_format(header: [u8; 20]) -> Option<Format> {
    match header {
        [0x7f, b'E', b'L', b'F', .., low, high] => {
            ARCHITECTURES.iter().find(|(.., machine)| *machine == u16::from_le_bytes([low, high])).map(|(name, ..)| Format::Elf(name))
        }
        [0xcf, 0xfa, 0xed, 0xfe, ..] => Some(Format::MachO),
        _ => None,
    }
}
