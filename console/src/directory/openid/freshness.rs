//! How recently a person must have logged in at the provider, and what the usual providers can do about that.
//!
//! A new ticket wakes the right to change, so one click at a deserted desk should not make one.

use anyhow::{bail, ensure};
use api::console::v1::OpenId;
use url::Url;

use super::CLOCK_TOLERANCE_S;

const STRICT_AGE_S_MAX: u64 = 120;
/// Leaves time for a second factor after the password.
const LENIENT_AGE_S_MAX: u64 = 15 * 60;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Vendor {
    Google,
    Entra,
    Other,
}

impl Vendor {
    pub(super) fn of(issuer: &str) -> Vendor {
        let url = Url::parse(issuer).ok();
        match url.as_ref().and_then(Url::host_str) {
            Some("accounts.google.com") => Vendor::Google,
            Some(
                "login.microsoftonline.com"
                | "login.microsoftonline.us"
                | "login.partner.microsoftonline.cn"
                | "sts.windows.net",
            ) => Vendor::Entra,
            _ => Vendor::Other,
        }
    }
}

/// The setting `fresh_login`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    Strict,
    Lenient,
    Off,
}

impl Freshness {
    pub(super) fn of(settings: &OpenId) -> anyhow::Result<Freshness> {
        Ok(
            match (settings.fresh_login.as_str(), Vendor::of(&settings.issuer)) {
                ("strict", _) | ("", Vendor::Other) => Freshness::Strict,
                ("lenient", _) | ("", Vendor::Entra) => Freshness::Lenient,
                ("off", _) | ("", Vendor::Google) => Freshness::Off,
                _ => bail!("fresh_login must be strict, lenient, off, or empty for the default"),
            },
        )
    }

    /// `None`: the provider is not asked for a new login.
    pub(super) fn age_s_max(self) -> Option<u64> {
        match self {
            Freshness::Strict => Some(STRICT_AGE_S_MAX),
            Freshness::Lenient => Some(LENIENT_AGE_S_MAX),
            Freshness::Off => None,
        }
    }

    /// Whoever sits at the browser can take `prompt` out of the URL, so only `auth_time` proves a new login.
    pub(super) fn check(self, auth_time_s: Option<u64>, now_s: u64) -> anyhow::Result<()> {
        let Some(age_s_max) = self.age_s_max() else {
            return Ok(());
        };
        let Some(auth_time_s) = auth_time_s else {
            ensure!(
                self == Freshness::Lenient,
                "the ID token lacks the claim auth_time; make the provider send it, or change the setting fresh_login"
            );
            return Ok(());
        };
        let age_s = now_s.saturating_sub(auth_time_s);
        ensure!(
            age_s < age_s_max + CLOCK_TOLERANCE_S,
            "the login at the provider was {age_s} s ago, and the setting fresh_login allows {age_s_max} s"
        );
        Ok(())
    }

    /// For the dry run.
    pub(super) fn notice(self) -> &'static str {
        match self {
            Freshness::Strict => {
                "fresh_login is strict: users log in at the provider each time, within 2 minutes"
            }
            Freshness::Lenient => {
                "fresh_login is lenient: users log in at the provider each time, within 15 minutes; only a provider that always sends auth_time proves that"
            }
            Freshness::Off => {
                "fresh_login is off: anyone using a browser that is logged in at the provider can log in without a password"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Freshness::{Lenient, Off, Strict};
    use super::*;

    #[test]
    fn the_issuer_chooses_the_default_and_the_setting_overrides_it() {
        for (issuer, setting, expected) in [
            ("https://accounts.google.com", "", Some(Off)),
            ("https://accounts.google.com", "strict", Some(Strict)),
            (
                "https://login.microsoftonline.com/7/v2.0",
                "",
                Some(Lenient),
            ),
            ("https://accounts.google.com.example", "", Some(Strict)),
            ("https://id.example", "", Some(Strict)),
            ("https://id.example", "off", Some(Off)),
            ("https://id.example", "never", None),
        ] {
            let settings = OpenId {
                issuer: issuer.to_owned(),
                fresh_login: setting.to_owned(),
                ..OpenId::default()
            };
            assert_eq!(Freshness::of(&settings).ok(), expected, "{issuer}");
        }
    }

    #[test]
    fn each_setting_takes_logins_up_to_its_age() {
        for (age_s, expected) in [
            (Some(179), [true, true, true]),
            (Some(180), [false, true, true]),
            (Some(959), [false, true, true]),
            (Some(960), [false, false, true]),
            (None, [false, true, true]),
        ] {
            let auth_time_s = age_s.map(|age_s: u64| 5000 - age_s);
            let taken = [Strict, Lenient, Off].map(|each| each.check(auth_time_s, 5000).is_ok());
            assert_eq!(taken, expected, "{age_s:?}");
        }
    }
}
