//! NFS and CIFS shares that a `mount` block describes with the options of Docker's `local` volume driver.
//!
//! A job chooses what the node's kernel mounts, so types and options come from fixed lists. No error contains an option's value.

use super::{blocks, requirements::is_volume};
use crate::{Task, Value, report::quoted, validate::runs_images};

/// Maximum length of `device`, and of `o`, in bytes. The kernel reads one page of options.
pub const MAX_OPTION_BYTES: usize = 2048;

/// Options of the mount itself, which the file system does not see.
const MOUNT_FLAGS: &str = "ro rw exec noexec nosuid nodev noatime nodiratime relatime sync async defaults";
/// A name that ends in `=` takes a value.
const NFS_OPTIONS: &str = "addr= vers= nfsvers= minorversion= port= mountport= proto= mountproto= mountvers= tcp udp hard soft softerr \
    intr nointr timeo= retrans= rsize= wsize= lock nolock local_lock= ac noac actimeo= acregmin= acregmax= acdirmin= acdirmax= \
    lookupcache= cto nocto nconnect= acl noacl resvport noresvport rdirplus nordirplus sec=";
const CIFS_OPTIONS: &str = "addr= ip= port= vers= username= user= password= pass= domain= dom= guest sec= seal sign uid= gid= forceuid \
    forcegid noforceuid noforcegid file_mode= dir_mode= iocharset= perm noperm nobrl mfsymlinks cache= serverino noserverino nounix \
    rsize= wsize= actimeo= hard soft nostrictsync echo_interval= nodfs nocase mapposix mapchars";
/// The values of `sec` that do not use the node's Kerberos credentials.
const SECURITY_MODES: &str = "sys none ntlmssp ntlmsspi ntlmv2 ntlmv2i";

fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

fn is_password(name: &str) -> bool {
    matches!(name, "password" | "pass")
}

/// A share. It has no `Debug`, because it may hold a password.
#[derive(Clone, PartialEq, Eq)]
pub struct NetworkVolume {
    /// `nfs`, `nfs4` or `cifs`.
    pub fs_type: String,
    /// `[HOST]:/PATH` for NFS, and `//HOST/SHARE` for CIFS.
    pub device: String,
    /// The options for the mount itself, such as `noexec`.
    pub flags: Vec<String>,
    options: Vec<(String, Option<String>)>,
}

/// The driver options of a `mount` block.
fn driver_options(mount: &Value) -> impl Iterator<Item = (&String, &Value)> {
    fn nested<'a>(block: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
        block.get(key).into_iter().flat_map(blocks)
    }
    let drivers = nested(mount, "volume_options").flat_map(|options| nested(options, "driver_config"));
    drivers.flat_map(|driver| nested(driver, "options")).filter_map(Value::as_object).flatten().filter(|(_, value)| !value.is_null())
}

/// Whether a `mount` block is a volume with driver options, and so not a directory on the node.
pub fn is_network_volume(mount: &Value) -> bool {
    is_volume(mount) && driver_options(mount).next().is_some()
}

/// The task's `mount` blocks that are network volumes.
pub fn network_mounts(task: &Task) -> impl Iterator<Item = &Value> {
    let mounts = ["mount", "mounts"].into_iter().filter_map(|key| task.config.get(key)).flat_map(blocks);
    mounts.filter(|mount| runs_images(&task.driver) && is_network_volume(mount))
}

/// Whether the task may write to a network volume.
pub fn is_writable(mount: &Value) -> bool {
    mount.get("readonly") != Some(&Value::Bool(true)) && !NetworkVolume::of(mount).is_ok_and(|share| share.has_flag("ro"))
}

impl NetworkVolume {
    /// Reads the driver options of a `mount` block. Values may still contain placeholders.
    ///
    /// # Errors
    /// If an option is missing, invalid or not allowed.
    pub fn of(mount: &Value) -> Result<Self, String> {
        let (mut fs_type, mut device, mut list) = ("", "", "");
        for (key, value) in driver_options(mount) {
            let field = match key.as_str() {
                "type" => &mut fs_type,
                "device" => &mut device,
                "o" => &mut list,
                _ => return Err(format!("unknown option {}; use type, device and o", quoted(key))),
            };
            *field = value.as_str().ok_or_else(|| format!("{key} must be a string"))?;
        }
        Self::parse(fs_type, device, list)
    }

    /// Parses the three driver options. As in the kernel, `,,` in a password is a comma.
    ///
    /// # Errors
    /// As [`NetworkVolume::of`].
    pub fn parse(fs_type: &str, device: &str, list: &str) -> Result<Self, String> {
        let allowed = match fs_type {
            "nfs" | "nfs4" => NFS_OPTIONS,
            "cifs" => CIFS_OPTIONS,
            _ => {
                return Err("type must be \"nfs\", \"nfs4\" or \"cifs\"; for a directory or disk of the node, use a host volume".to_owned());
            }
        };
        let mut share = Self { fs_type: fs_type.to_owned(), device: device.to_owned(), flags: Vec::new(), options: Vec::new() };
        for item in split_options(list) {
            match item.split_once('=') {
                None if is_listed(MOUNT_FLAGS, &item) => share.flags.push(item),
                None if is_listed(allowed, &item) => share.options.push((item, None)),
                Some((name, value)) if is_listed(allowed, &format!("{name}=")) => {
                    share.options.push((name.to_owned(), Some(value.to_owned())))
                }
                // It may be the rest of a password that contains a comma.
                _ if share.options.iter().any(|(name, _)| is_password(name)) => {
                    return Err("o: an option after the password is not allowed; write a comma in a password as \",,\"".to_owned());
                }
                other => {
                    return Err(format!("o: {} is not allowed for {fs_type}; remove it", quoted(other.map_or(&item, |(name, _)| name))));
                }
            }
        }
        let has_placeholders = device.contains("${") || list.contains("${");
        if has_placeholders { Ok(share) } else { share.checked() }
    }

    /// Replaces the placeholders in the device and in each value, so that they cannot add options.
    ///
    /// # Errors
    /// If a result is invalid.
    pub fn interpolate(mut self, interpolate: impl Fn(&str) -> String) -> Result<Self, String> {
        self.device = interpolate(&self.device);
        for value in self.options.iter_mut().filter_map(|(_, value)| value.as_mut()) {
            *value = interpolate(value);
        }
        self.checked()
    }

    fn checked(self) -> Result<Self, String> {
        if self.device.len() > MAX_OPTION_BYTES || self.mount_data("").len() > MAX_OPTION_BYTES {
            return Err(format!("device and o may each have at most {MAX_OPTION_BYTES} bytes"));
        }
        for (name, value) in self.options.iter().filter_map(|(name, value)| Some((name, value.as_ref()?))) {
            // A leading comma would end an empty password, and start another option.
            let has_separator = if is_password(name) { value.starts_with(',') } else { value.contains([',', '"']) };
            if has_separator || value.contains(char::is_control) || (matches!(name.as_str(), "username" | "user") && value.contains('%')) {
                return Err(format!("o: the value of {name} contains a character that is not allowed"));
            }
            if name == "sec" && !is_listed(SECURITY_MODES, value) {
                return Err(format!("o: sec must be one of: {SECURITY_MODES}"));
            }
        }
        if self.device_host().is_none() || self.device.contains(|c: char| c == ',' || c.is_control()) {
            let form = if self.fs_type == "cifs" { "//HOST/SHARE" } else { ":/PATH or HOST:/PATH" };
            return Err(format!("device must have the form {form}"));
        }
        if self.host().is_empty() {
            return Err("the server is missing; add addr=HOST to o".to_owned());
        }
        Ok(self)
    }

    fn device_host(&self) -> Option<&str> {
        if self.fs_type != "cifs" {
            return self.device.split_once(":/").map(|(host, _)| host).filter(|host| !host.contains('/'));
        }
        let (host, share) = self.device.strip_prefix("//")?.split_once('/')?;
        (!host.is_empty() && !share.is_empty() && !host.contains('@')).then_some(host)
    }

    /// The server's name or address.
    pub fn host(&self) -> &str {
        let stated = self.options.iter().rfind(|(name, _)| matches!(name.as_str(), "addr" | "ip")).and_then(|(_, value)| value.as_deref());
        stated.or_else(|| self.device_host()).unwrap_or_default().trim_matches(['[', ']'])
    }

    /// Whether `flags` has this option.
    pub fn has_flag(&self, name: &str) -> bool {
        self.flags.iter().any(|flag| flag == name)
    }

    /// The options for the kernel, which needs the server's IP address. They contain the password.
    pub fn mount_data(&self, address: &str) -> String {
        let render = |(name, value): &(String, Option<String>)| match value {
            _ if matches!(name.as_str(), "addr" | "ip") => None,
            Some(value) => Some(format!("{name}={}", value.replace(',', ",,"))),
            None => Some(name.clone()),
        };
        std::iter::once(format!("addr={address}")).chain(self.options.iter().filter_map(render)).collect::<Vec<_>>().join(",")
    }

    /// The share and its options, without the password.
    pub fn describe(&self, address: &str) -> String {
        let mut public = self.clone();
        public.options.retain(|(name, _)| !is_password(name));
        let options = std::iter::once(public.mount_data(address)).chain(public.flags).collect::<Vec<_>>().join(",");
        format!("{} share {} ({options})", self.fs_type, self.device)
    }
}

/// Splits a list at its commas, and leaves out empty items.
pub fn split_options(list: &str) -> Vec<String> {
    let (mut items, mut item, mut chars) = (Vec::new(), String::new(), list.chars().peekable());
    while let Some(c) = chars.next() {
        let is_in_password = || item.split_once('=').is_some_and(|(name, _)| is_password(name));
        if c != ',' || (is_in_password() && chars.next_if_eq(&',').is_some()) {
            item.push(c);
        } else {
            items.push(std::mem::take(&mut item));
        }
    }
    items.push(item);
    items.retain(|item| !item.is_empty());
    items
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn error(fs_type: &str, device: &str, list: &str) -> String {
        NetworkVolume::parse(fs_type, device, list).err().unwrap()
    }

    #[test]
    fn the_kernel_gets_the_address_and_the_file_system_options() {
        let share = NetworkVolume::parse("nfs", ":/films", "addr=nas.test,ro,nfsvers=4.2,soft,noexec").unwrap();
        assert_eq!((share.host(), share.mount_data("192.0.2.1").as_str()), ("nas.test", "addr=192.0.2.1,nfsvers=4.2,soft"));
        assert_eq!(share.flags, ["ro", "noexec"]);
        assert_eq!(NetworkVolume::parse("nfs4", "[2001:db8::1]:/a", "").unwrap().host(), "2001:db8::1");
        let share = NetworkVolume::parse("cifs", "//nas.test/films", "username=u,password=a,,b,uid=5").unwrap();
        assert_eq!((share.host(), share.mount_data("192.0.2.1").as_str()), ("nas.test", "addr=192.0.2.1,username=u,password=a,,b,uid=5"));
        assert_eq!(share.describe("192.0.2.1"), "cifs share //nas.test/films (addr=192.0.2.1,username=u,uid=5)");
    }

    #[test]
    fn only_listed_types_and_options_are_accepted() {
        for (fs_type, device, list, expected) in [
            ("none", "/etc", "bind", "type must be"),
            ("ext4", "/dev/sda1", "", "type must be"),
            ("nfs", "/dev/sda1", "addr=a", "device must have the form"),
            ("nfs", ":/a", "", "the server is missing"),
            ("nfs", ":/a", "addr=a,bind", "\"bind\" is not allowed"),
            ("nfs", ":/a", "addr=a,suid", "\"suid\" is not allowed"),
            ("nfs", ":/a", "addr=a,sec=krb5", "sec must be"),
            ("cifs", "//a/b", "credentials=/etc/hunter", "\"credentials\" is not allowed"),
            ("cifs", "//a/b", "password=a,hunter", "after the password"),
            ("cifs", "//a/b", "user=a%hunter", "the value of user"),
            ("cifs", "//a:hunter@b/c", "", "device must have the form"),
        ] {
            let error = error(fs_type, device, list);
            assert!(error.contains(expected) && !error.contains("hunter"), "{error}");
        }
    }

    #[test]
    fn placeholders_cannot_add_options() {
        let with = |list: &str, value: &str| {
            let share = NetworkVolume::parse("cifs", "//a/b", list).unwrap();
            share.interpolate(|text| text.replace("${X}", value)).map(|share| share.mount_data("::1"))
        };
        assert_eq!(with("password=${X}", "a,multiuser").unwrap(), "addr=::1,password=a,,multiuser");
        assert!(
            with("password=${X}", ",multiuser").is_err() && with("uid=${X}", "0,multiuser").is_err() && with("sec=${X}", "krb5").is_err()
        );
    }

    #[test]
    fn the_device_is_limited() {
        let device = |bytes: usize| format!(":/{}", "a".repeat(bytes - 2));
        assert!(NetworkVolume::parse("nfs", &device(MAX_OPTION_BYTES), "addr=a").is_ok());
        assert!(error("nfs", &device(MAX_OPTION_BYTES + 1), "addr=a").contains("at most"));
    }
}
