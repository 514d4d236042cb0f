//! Ranges of IP addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// An address, and the bits of it that count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Network {
    pub(crate) address: IpAddr,
    pub(crate) mask: IpAddr,
}

impl Network {
    /// `None` if the address has fewer bits.
    pub(crate) fn with_prefix(address: IpAddr, bits: u32) -> Option<Network> {
        let mask = if address.is_ipv4() {
            IpAddr::V4(Ipv4Addr::from_bits(u32::MAX.checked_shl(32_u32.checked_sub(bits)?).unwrap_or(0)))
        } else {
            IpAddr::V6(Ipv6Addr::from_bits(u128::MAX.checked_shl(128_u32.checked_sub(bits)?).unwrap_or(0)))
        };
        Some(Network { address, mask })
    }

    /// True if an address of the same family lies in the range.
    pub fn contains(self, other: IpAddr) -> bool {
        let bits = |address: IpAddr| match address {
            IpAddr::V4(address) => u128::from(address.to_bits()),
            IpAddr::V6(address) => address.to_bits(),
        };
        other.is_ipv4() == self.address.is_ipv4() && (bits(other) ^ bits(self.address)) & bits(self.mask) == 0
    }
}

impl std::str::FromStr for Network {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Network, Self::Err> {
        let (address, bits) =
            text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
        let read = || {
            let address: IpAddr = address.parse().ok()?;
            let all = if address.is_ipv4() { 32 } else { 128 };
            let bits = bits.map_or(Some(all), |bits| bits.parse::<u32>().ok())?;
            // A port on `[::]` sees IPv4 peers as `::ffff:10.0.0.1`, and compares them as `10.0.0.1`.
            match address.to_canonical() {
                plain if plain == address => Network::with_prefix(address, bits),
                plain => Network::with_prefix(plain, bits.checked_sub(96)?),
            }
        };
        read().ok_or("give an IP address, or a range such as 10.0.0.0/24")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv4_range_may_be_written_as_ipv6() {
        let range = |text: &str| text.parse::<Network>();
        assert_eq!(range("::ffff:10.0.0.1").unwrap(), range("10.0.0.1/32").unwrap());
        assert_eq!(range("::ffff:10.0.0.0/120").unwrap(), range("10.0.0.0/24").unwrap());
        assert_eq!(range("fd00::1").unwrap(), range("fd00::1/128").unwrap());
        for bad in ["::ffff:10.0.0.0/24", "10.0.0.0/33", "10.0.0.0/", "db"] {
            assert!(range(bad).is_err(), "{bad}");
        }
    }
}
