//! The macros that expand the route table.

/// Expands to its second argument. The first argument only drives repetition, so the output appears once per path parameter.
macro_rules! per_param {
    ($parameter:ident, $($output:tt)*) => { $($output)* };
}

/// Declares one endpoint type with its [`RouteSpec`](super::RouteSpec).
macro_rules! endpoint {
    (
        $section:literal $(#[doc = $doc:literal])+
        $name:ident $(($($parameter:ident),+))?: $method:ident $path:literal,
        $permission:ident $(($($detail:expr),+))?, $served_by:ident, $request:ty => $response:ty,
        [$($option:ident $(($value:expr))?),*]
    ) => {
        $(#[doc = $doc])+
        #[derive(Clone, Debug)]
        pub struct $name $(($(pub per_param!($parameter, String)),+))?;

        impl $crate::route::Endpoint for $name {
            type Request = $request;
            type Response = $response;
            const SPEC: &'static $crate::route::RouteSpec = &$crate::route::RouteSpec {
                name: stringify!($name),
                section: $section,
                summary: concat!($($doc),+).trim_ascii(),
                method: $crate::Method::$method,
                path: $path,
                permission: $crate::route::Permission::$permission $(($($detail),+))?,
                served_by: $crate::route::ServedBy::$served_by,
                options: $crate::route::Options::DEFAULT $(.$option($($value)?))*,
            };
            fn path(&self) -> String {
                $(let Self($($parameter),+) = self;)?
                Self::SPEC.path_with(&[$($($parameter.as_str()),+)?])
            }
        }
    };
}

/// Declares one section of the route table: its endpoint types, and a macro named `$module` that passes its routes to `collect!`.
macro_rules! routes {
    ($module:ident $section:literal; $(
        $(#[doc = $doc:literal])+
        $name:ident $(($($parameter:ident),+))?: $method:ident $path:literal,
        $permission:ident $(($($detail:expr),+))?, $served_by:ident, $request:ty => $response:ty,
        [$($options:tt)*], $($handler:ident)::+ ($($arguments:tt)*) $(.$wait:tt)?;
    )*) => {
        #[allow(unused_imports, reason = "each section uses some of them")]
        use {
            floe_model::{self as model, Value, acl::{Area, Capability as Cap, Level, VariableCapability}},
            $crate::{Method, node, route::{Lines, Raw}, types},
        };
        $(endpoint! {
            $section $(#[doc = $doc])+ $name $(($($parameter),+))?: $method $path,
            $permission $(($($detail),+))?, $served_by, $request => $response, [$($options)*]
        })*
        macro_rules! $module {
            ($remaining:tt $collected:tt) => {
                collect! { $remaining $collected $({
                    $(#[doc = $doc])+ $name $(($($parameter),+))? => $($handler)::+ ($($arguments)*) $(.$wait)?
                })* }
            };
        }
    };
}

/// Collects the routes of every section, then passes them all to `declare!`.
macro_rules! collect {
    ([$next:ident $($remaining:ident)*] [$($collected:tt)*] $($new:tt)*) => {
        pub use self::$next::*;
        $next! { [$($remaining)*] [$($collected)* $($new)*] }
    };
    ([] [$($collected:tt)*] $($new:tt)*) => {
        declare! { [List ListFiles, Stat StatFile, Cat CatFile, ReadAt ReadFileAt, Stream StreamFile] $($collected)* $($new)* }
    };
}

/// Declares `Route`, the list of all entries and the dispatcher. The file endpoints share one variant.
macro_rules! declare {
    ([$($action:ident $file:ident),*] $({
        $(#[doc = $doc:literal])+ $name:ident $(($($parameter:ident),+))? => $($handler:ident)::+ ($($arguments:tt)*) $(.$wait:tt)?
    })*) => {
        /// A request's route, with its decoded path parameters.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Route {
            $($(#[doc = $doc])+ $name $(($(per_param!($parameter, String)),+))?,)*
            /// Read the files of an allocation.
            ClientFiles(FileAction, String),
        }

        impl Route {
            /// The route's entry in the route table.
            pub fn spec(&self) -> &'static RouteSpec {
                match self {
                    $(Self::$name { .. } => $name::SPEC,)*
                    $(Self::ClientFiles(FileAction::$action, _) => $file::SPEC,)*
                }
            }

            /// The first path parameter, which identifies the object.
            pub fn object(&self) -> Option<&str> {
                match self {
                    $(Self::$name $(($($parameter),+))? => None $($(.or(Some($parameter.as_str())))+)?,)*
                    Self::ClientFiles(_, alloc) => Some(alloc),
                }
            }
        }

        pub(super) static ENTRIES: &[(&RouteSpec, Constructor)] = &[
            $(($name::SPEC, |_next| Route::$name $(($(per_param!($parameter, _next())),+))?),)*
            $(($file::SPEC, |next| Route::ClientFiles(FileAction::$action, next())),)*
        ];

        #[cfg(test)]
        use super::reference::schema::{Body, Content};

        #[cfg(test)]
        pub(super) static BODIES: &[(&RouteSpec, Content, Content)] = &[
            $(($name::SPEC, <<$name as Endpoint>::Request as Body>::content, <<$name as Endpoint>::Response as Body>::content),)*
            $(($file::SPEC, <() as Body>::content, <<$file as Endpoint>::Response as Body>::content),)*
        ];

        /// Calls the handler of a route, with `$context` as its first argument. Handler paths resolve where this is expanded.
        ///
        /// Each future is created in a closure and boxed. An unoptimized build would otherwise reserve stack for all of them at once.
        #[doc(hidden)]
        #[macro_export]
        macro_rules! call_handler {
            ($context:ident, $route:ident) => {
                match $route {
                    $(Route::$name $(($($parameter),+))? => {
                        (move || Box::pin(async move { $($handler)::+($context, $($arguments)*) $(.$wait)? }))().await
                    })*
                    Route::ClientFiles(action, alloc) => Box::pin(files::answer($context, action, alloc)).await,
                }
            };
        }
    };
}
