//! The axes of the table, and the values that cannot occur together.
//!
//! To add a value, name it here. The compiler then asks for its behaviour, and `table` for its rows.

use std::fmt;

/// Declares axes, with the word for each value in `table.txt`, and the row that has a value of each.
macro_rules! axes {
    ($($(#[$doc:meta])* $field:ident: $axis:ident { $($(#[$value_doc:meta])* $value:ident = $word:literal,)* })*) => {
        $(
            $(#[$doc])*
            #[derive(Clone, Copy, Debug, PartialEq, Eq)]
            pub(super) enum $axis { $($(#[$value_doc])* $value,)* }

            impl $axis {
                const ALL: &[Self] = &[$(Self::$value),*];

                pub(super) fn word(self) -> &'static str {
                    match self { $(Self::$value => $word,)* }
                }
            }
        )*

        /// One combination.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) struct Row { $(pub(super) $field: $axis,)* }

        impl Row {
            pub(super) fn words(self) -> Vec<&'static str> {
                vec![$(self.$field.word()),*]
            }

            /// Also those that are impossible.
            pub(super) fn all() -> Vec<Self> {
                let mut rows = vec![Self { $($field: $axis::ALL[0],)* }];
                $(rows = rows.iter().flat_map(|row| $axis::ALL.iter().map(|&$field| Self { $field, ..*row })).collect();)*
                rows
            }
        }
    };
}

axes! {
    /// How the app reaches the cluster.
    route: Route {
        Short = "short",
        Long = "long",
        Compose = "compose",
        /// `floe cluster jobs`, as the NixOS module runs it.
        Declared = "declared",
    }
    driver: Driver {
        Image = "image",
        Nix = "nix",
    }
    data: Data {
        Postgres = "postgres",
        Replicated = "replicated",
        Mariadb = "mariadb",
        Sqlite = "sqlite",
        Files = "files",
    }
    /// What writes besides the site.
    writers: Writers {
        None = "none",
        Cron = "cron",
        Batch = "batch",
    }
    /// What the operator does while they write.
    action: Action {
        Update = "update",
        Scale = "scale",
        Rollback = "rollback",
        /// Restores the backup that floe makes by itself.
        Restore = "restore",
        Upgrade = "upgrade",
        Stage = "stage",
        Drain = "drain",
        /// Kills and starts the agent.
        Restart = "restart",
        /// `floe node replace`.
        Replace = "replace",
    }
}

impl Data {
    /// Whether a job `db` serves the data. Otherwise each writer mounts the volume.
    pub(super) fn has_server(self) -> bool {
        match self {
            Self::Postgres | Self::Replicated | Self::Mariadb => true,
            Self::Sqlite | Self::Files => false,
        }
    }
}

impl Row {
    /// Reads a word for each axis, in their order.
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let words: Vec<_> = line.split_whitespace().collect();
        Self::all().into_iter().find(|row| row.words() == words)
    }

    /// Why no user can have this combination.
    pub(super) fn impossibility(self) -> Option<&'static str> {
        match self {
            Self { route: Route::Compose, driver: Driver::Nix, .. } => Some("a Compose service runs an image"),
            Self { route: Route::Compose, writers: Writers::Cron, .. } => Some("a Compose service has no schedule"),
            Self { route: Route::Short, driver: Driver::Nix, data: Data::Mariadb, .. } => Some("app.mariadb has no key package"),
            _ => None,
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.words().join(" "))
    }
}
