//! Data that must survive updates, drains and reboots, with the right owners.
