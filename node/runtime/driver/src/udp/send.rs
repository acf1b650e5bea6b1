//! Sends to several destinations with one `sendmmsg`, which quinn-udp does not offer.
#![expect(unsafe_code, reason = "a system call that the standard library lacks")]

use libc::c_int;
use quinn_udp::Transmit;
use socket2::SockAddr;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd;

/// Control messages begin at multiples of this; see cmsg(3).
const ALIGN_BYTES: usize = size_of::<usize>();
/// Room for a traffic class, a segment size and an IPv6 source address.
const CONTROL_BYTES_MAX: usize = 88;

/// The reusable arguments of the system call.
#[derive(Default)]
pub(super) struct Messages {
    parts: Vec<Parts>,
    headers: Vec<libc::mmsghdr>,
}

/// What one message header points to.
struct Parts {
    address: SockAddr,
    control: Control,
    contents: libc::iovec,
}

#[repr(C, align(8))]
struct Control {
    bytes: [u8; CONTROL_BYTES_MAX],
    len: usize,
}

impl Messages {
    /// Returns how many transmissions were sent, which is at least one.
    pub fn send<'a>(
        &mut self,
        socket: &std::net::UdpSocket,
        transmits: impl Iterator<Item = Transmit<'a>>,
    ) -> io::Result<usize> {
        self.parts.clear();
        self.parts.extend(transmits.map(|transmit| {
            let iov_base = transmit.contents.as_ptr().cast_mut().cast();
            let iov_len = transmit.contents.len();
            let contents = libc::iovec { iov_base, iov_len };
            Parts { address: transmit.destination.into(), control: Control::of(&transmit), contents }
        }));
        self.headers.clear();
        self.headers.extend(self.parts.iter_mut().map(Parts::header));
        let headers = self.headers.as_mut_ptr();
        let count = self.headers.len() as u32;
        // SAFETY: there are `count` headers. They point into `parts`, which is unchanged since, and to contents that
        // are borrowed for `'a`. The kernel writes only to the headers.
        let sent = unsafe { libc::sendmmsg(socket.as_raw_fd(), headers, count, 0) };
        usize::try_from(sent).map_err(|_| io::Error::last_os_error())
    }
}

impl std::fmt::Debug for Messages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Messages").finish_non_exhaustive()
    }
}

impl Parts {
    fn header(&mut self) -> libc::mmsghdr {
        // SAFETY: the structure has only integers and raw pointers, for which zero is valid.
        let mut msg_hdr: libc::msghdr = unsafe { std::mem::zeroed() };
        (msg_hdr.msg_name, msg_hdr.msg_namelen) =
            (self.address.as_ptr().cast_mut().cast(), self.address.len());
        (msg_hdr.msg_iov, msg_hdr.msg_iovlen) = (&raw mut self.contents, 1);
        msg_hdr.msg_control = self.control.bytes.as_mut_ptr().cast();
        msg_hdr.msg_controllen = self.control.len as _;
        libc::mmsghdr { msg_hdr, msg_len: 0 }
    }
}

impl Control {
    fn of(transmit: &Transmit<'_>) -> Control {
        let mut control = Control { bytes: [0; CONTROL_BYTES_MAX], len: 0 };
        if let Some(ecn) = transmit.ecn {
            let class = (ecn as c_int).to_ne_bytes();
            match transmit.destination.ip().to_canonical() {
                IpAddr::V4(_) => control.push(libc::IPPROTO_IP, libc::IP_TOS, &[&class]),
                IpAddr::V6(_) => control.push(libc::IPPROTO_IPV6, libc::IPV6_TCLASS, &[&class]),
            }
        }
        if let Some(size) = transmit.segment_size.filter(|size| *size < transmit.contents.len()) {
            control.push(libc::SOL_UDP, libc::UDP_SEGMENT, &[&(size as u16).to_ne_bytes()]);
        }
        // The layouts are `in_pktinfo` and `in6_pktinfo`, with any interface.
        match transmit.src_ip {
            Some(IpAddr::V4(ip)) => {
                control.push(libc::IPPROTO_IP, libc::IP_PKTINFO, &[&[0; 4], &ip.octets(), &[0; 4]]);
            }
            Some(IpAddr::V6(ip)) => {
                control.push(libc::IPPROTO_IPV6, libc::IPV6_PKTINFO, &[&ip.octets(), &[0; 4]])
            }
            None => {}
        }
        control
    }

    /// Appends a `cmsghdr` and the fields of its payload.
    #[inline]
    fn push(&mut self, level: c_int, kind: c_int, fields: &[&[u8]]) {
        let len = size_of::<libc::cmsghdr>() + fields.iter().map(|field| field.len()).sum::<usize>();
        for field in [&len.to_ne_bytes()[..], &level.to_ne_bytes(), &kind.to_ne_bytes()].iter().chain(fields)
        {
            self.bytes[self.len..][..field.len()].copy_from_slice(field);
            self.len += field.len();
        }
        self.len = self.len.next_multiple_of(ALIGN_BYTES);
    }
}
