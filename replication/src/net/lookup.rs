//! Name resolution by the C library.
//!
//! The standard library tells an unknown name from a failed name server only in the text of its
//! error, so this module calls `getaddrinfo` itself.

use std::ffi::{CStr, CString};
use std::net::IpAddr;
use std::{io, mem, ptr};

use bailiwick_runtime::blocking;

/// [`look_up`] for asynchronous code. An IP address needs no thread.
///
/// # Errors
/// Those of [`look_up`]; the lack of a thread counts as no answer.
pub async fn look_up_async(host: &str) -> io::Result<Vec<IpAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![ip]);
    }
    let host = host.to_owned();
    blocking::run(move || look_up(&host)).await?
}

/// Returns the addresses of a host, at least one. Blocks while the system asks its name servers.
///
/// # Errors
/// [`io::ErrorKind::NotFound`] if the name is known to have no address; another kind if there was
/// no answer.
pub fn look_up(host: &str) -> io::Result<Vec<IpAddr>> {
    let (name, mut list) = (CString::new(host)?, ptr::null_mut());
    let hints = libc::addrinfo {
        ai_socktype: libc::SOCK_STREAM,
        // SAFETY: the fields are integers and pointers, for which zero is valid.
        ..unsafe { mem::zeroed() }
    };
    // SAFETY: the pointers are valid during the call, and the service may be null.
    let code = unsafe { libc::getaddrinfo(name.as_ptr(), ptr::null(), &hints, &mut list) };
    if code != 0 {
        return Err(failure(host, code));
    }
    let (mut found, mut next) = (Vec::new(), list);
    // SAFETY: the list is valid until it is freed, and each address has the type of its family.
    unsafe {
        while let Some(entry) = next.as_ref() {
            next = entry.ai_next;
            let ip = match entry.ai_family {
                libc::AF_INET => {
                    let address = entry.ai_addr.cast::<libc::sockaddr_in>().read_unaligned();
                    IpAddr::from(address.sin_addr.s_addr.to_ne_bytes())
                }
                libc::AF_INET6 => {
                    let address = entry.ai_addr.cast::<libc::sockaddr_in6>().read_unaligned();
                    IpAddr::from(address.sin6_addr.s6_addr)
                }
                _ => continue,
            };
            if !found.contains(&ip) {
                found.push(ip);
            }
        }
        libc::freeaddrinfo(list);
    }
    match found.is_empty() {
        true => Err(failure(host, libc::EAI_NONAME)),
        false => Ok(found),
    }
}

fn failure(host: &str, code: libc::c_int) -> io::Error {
    let reason = match code {
        libc::EAI_SYSTEM => io::Error::last_os_error().to_string().into(),
        // SAFETY: the function returns a static string for any code.
        _ => unsafe { CStr::from_ptr(libc::gai_strerror(code)) }.to_string_lossy(),
    };
    let kind = match code {
        libc::EAI_NONAME | libc::EAI_NODATA => io::ErrorKind::NotFound,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, format!("cannot resolve {host}: {reason}"))
}
