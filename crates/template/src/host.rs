//! `timestamp` and `sockaddr`, which read the clock and the network interfaces that the caller supplies.

use crate::lookup::{expect_args_between, fail, string_arg};
use floe_model::{Timestamp, sockaddr::Selector};
use gtmpl_ng::{FuncError, Value};
use std::{cell::RefCell, net::IpAddr};

/// The machine on which a template is rendered.
#[derive(Clone, Debug, Default)]
pub struct Machine {
    /// The current time.
    pub now: Timestamp,
    /// The network interfaces, with one entry per address.
    pub addresses: Vec<(String, IpAddr)>,
    /// The interface of the default route.
    pub default_interface: Option<String>,
}

thread_local! {
    static MACHINE: RefCell<Machine> = RefCell::default();
}

/// Runs a rendering on `machine`.
pub(crate) fn scope<T>(machine: &Machine, render: impl FnOnce() -> T) -> T {
    MACHINE.set(machine.clone());
    render()
}

const RFC_3339: &str = "2006-01-02T15:04:05Z07:00";

/// The elements of Go's time layouts as `strftime` formats, for UTC. An element comes before its own prefixes.
const LAYOUT_ELEMENTS: &[(&str, &str)] = &[
    ("January", "%B"),
    ("Jan", "%b"),
    ("Monday", "%A"),
    ("Mon", "%a"),
    ("MST", "UTC"),
    ("Z07:00", "Z"),
    ("Z0700", "Z"),
    ("Z07", "Z"),
    ("-07:00", "+00:00"),
    ("-0700", "+0000"),
    ("-07", "+00"),
    (".000000000", "%.9f"),
    (".000000", "%.6f"),
    (".000", "%.3f"),
    (".999999999", "%.f"),
    (".999999", "%.6f"),
    (".999", "%.3f"),
    ("_2006", "_%Y"),
    ("2006", "%Y"),
    ("002", "%j"),
    ("01", "%m"),
    ("02", "%d"),
    ("03", "%I"),
    ("04", "%M"),
    ("05", "%S"),
    ("06", "%y"),
    ("15", "%H"),
    ("_2", "%e"),
    ("1", "%-m"),
    ("2", "%-d"),
    ("3", "%-I"),
    ("4", "%-M"),
    ("5", "%-S"),
    ("PM", "%p"),
    ("pm", "%P"),
    ("%", "%%"),
];

/// `timestamp [LAYOUT]`: the time in UTC, in a Go layout or as `"unix"` seconds.
pub(crate) fn timestamp(args: &[Value]) -> Result<Value, FuncError> {
    expect_args_between("timestamp", args, 0, 1)?;
    let layout = if args.is_empty() { RFC_3339.to_owned() } else { string_arg("timestamp", args, 0)? };
    let format = if layout == "unix" { "%s".to_owned() } else { to_strftime(&layout) };
    let now = jiff::Timestamp::from_nanosecond(MACHINE.with_borrow(|machine| machine.now.0).into());
    let text = now.and_then(|now| jiff::fmt::strtime::format(&format, now));
    text.map_or_else(|_| fail("timestamp: the time cannot be written in this layout"), |text| Ok(Value::from(text)))
}

fn to_strftime(mut layout: &str) -> String {
    let mut format = String::new();
    while let Some(first) = layout.chars().next() {
        let (literal, after) = layout.split_at(first.len_utf8());
        let element = LAYOUT_ELEMENTS.iter().find_map(|(go, strftime)| Some((*strftime, layout.strip_prefix(go)?)));
        let (text, rest) = element.unwrap_or((literal, after));
        format += text;
        layout = rest;
    }
    format
}

/// The error for an expression that [`parse_sockaddr`] rejects.
pub(crate) const UNSUPPORTED_SOCKADDR: &str = "sockaddr: not supported yet: use GetPrivateIP, GetPublicIP, GetInterfaceIP, or \
    Get...Interfaces with include or exclude (network, name, type) and attr (address, name)";

/// Parses a go-sockaddr expression. Also returns whether it selects the interface's name instead of its address.
pub(crate) fn parse_sockaddr(text: &str) -> Option<(Selector, bool)> {
    let by_name =
        text.rsplit_once('|').filter(|(_, last)| last.split_whitespace().map(|w| w.trim_matches(['"', '`'])).eq(["attr", "name"]));
    let expression = by_name.map_or(text, |(filters, _)| filters).replace("GetInterfaceIP ", "GetAllInterfaces | include name ");
    Some((Selector::parse(&expression)?, by_name.is_some()))
}

/// `sockaddr EXPRESSION...`: the address or interface name that a go-sockaddr expression selects; empty if none matches.
pub(crate) fn sockaddr(args: &[Value]) -> Result<Value, FuncError> {
    let words = (0..args.len()).map(|index| string_arg("sockaddr", args, index)).collect::<Result<Vec<_>, _>>()?;
    let Some((selector, is_by_name)) = parse_sockaddr(&words.join(" ")) else { return fail(UNSUPPORTED_SOCKADDR) };
    let found = MACHINE.with_borrow(|machine| selector.select(&machine.addresses, machine.default_interface.as_deref()).cloned());
    Ok(Value::from(found.map(|(name, ip)| if is_by_name { name } else { ip.to_string() }).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::{RenderOptions, Values, render_on};

    #[test]
    fn time_and_addresses_come_from_the_machine() {
        let addresses =
            [("lo", "127.0.0.1"), ("wg0", "10.1.0.2"), ("eth0", "192.168.0.7")].map(|(name, ip)| (name.into(), ip.parse().unwrap()));
        let machine =
            Machine { now: Timestamp(1_700_000_000_250_000_000), addresses: addresses.into(), default_interface: Some("eth0".into()) };
        let run = |action: &str| render_on(&machine, &format!("{{{{ {action} }}}}"), &RenderOptions::default(), &Values::default());
        for (action, expected) in [
            ("timestamp", "2023-11-14T22:13:20Z"),
            (r#"timestamp "unix""#, "1700000000"),
            (r#"timestamp "Mon Jan _2 3:04:05.000PM MST 06 %""#, "Tue Nov 14 10:13:20.250PM UTC 23 %"),
            (r#"sockaddr "GetPrivateIP""#, "192.168.0.7"),
            (r#"sockaddr `GetInterfaceIP "wg0"`"#, "10.1.0.2"),
            (r#"sockaddr `GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "name"`"#, "wg0"),
            (r#"sockaddr "GetPublicIP""#, ""),
        ] {
            assert_eq!(run(action).unwrap().text.unwrap(), expected, "{action}");
        }
        assert!(run(r#"sockaddr "GetPrivateIPs""#).unwrap_err().to_string().contains("not supported yet"));
    }
}
