//! Work that must finish, wait or be reported: drains, deadlines, failed deployments and dependencies.
