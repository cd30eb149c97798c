//! Closes each connection at a deadline, whatever its peer does.
//!
//! Actix-web limits only the time for the head of the first request. A peer could keep a connection open by not finishing a body, or by
//! not reading the response.

use std::{
    any::Any,
    cell::Cell,
    net::{Shutdown, TcpStream},
    os::fd::AsFd,
    rc::Rc,
    time::{Duration, Instant},
};

use actix_web::{dev::Extensions, HttpRequest};

/// The interval at which a deadline is checked. The first check closes a connection whose deadline was not extended, such as one without
/// a credential.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

struct ConnectionDeadline {
    socket: TcpStream,
    until: Cell<Instant>,
}

/// Starts to check the deadline of a connection that was just accepted.
pub(super) fn watch(connection: &dyn Any, data: &mut Extensions) {
    let Some(stream) = connection.downcast_ref::<actix_rt::net::TcpStream>() else { return };
    let Ok(socket) = stream.as_fd().try_clone_to_owned() else { return };
    let deadline = Rc::new(ConnectionDeadline { socket: socket.into(), until: Cell::new(Instant::now()) });
    let weak = Rc::downgrade(&deadline);
    data.insert(deadline);
    actix_rt::spawn(async move {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Some(deadline) = weak.upgrade() else { return };
            if deadline.until.get() <= Instant::now() {
                let _ = deadline.socket.shutdown(Shutdown::Both);
                return;
            }
        }
    });
}

/// Lets the connection of this request stay open for `time` from now.
pub(super) fn extend(request: &HttpRequest, time: Duration) {
    if let Some(deadline) = request.conn_data::<Rc<ConnectionDeadline>>() {
        deadline.until.set(Instant::now() + time);
    }
}
