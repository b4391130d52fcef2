//! Input files as editors and other systems save them.
