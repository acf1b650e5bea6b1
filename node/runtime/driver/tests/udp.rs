//! Two sockets of one core exchange datagrams in batches.

use crate::on_a_core;
use evenkeel_driver::{EcnCodepoint, IoBackend, ReceiveBatch, Transmit, UdpSocket};
use evenkeel_host::join::unless;
use std::{net::SocketAddr, rc::Rc, time::Duration};

fn loopback() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

/// Receives `wanted` datagrams, splitting GRO batches.
async fn receive(socket: &UdpSocket, wanted: usize) -> Vec<(SocketAddr, Vec<u8>)> {
    let mut batch = ReceiveBatch::default();
    let mut datagrams = Vec::new();
    while datagrams.len() < wanted {
        if !socket.try_receive(&mut batch).unwrap() {
            socket.readable().await;
            continue;
        }
        while let Some(received) = batch.pop() {
            datagrams.extend(
                received.bytes.chunks(received.stride).map(|datagram| (received.remote, datagram.to_vec())),
            );
        }
    }
    datagrams
}

fn datagrams_sent_as_one_batch_come_back_one_by_one(backend: IoBackend) {
    on_a_core(backend, |core| async move {
        let here = core.bind_udp(loopback()).unwrap();
        let there = Rc::new(core.bind_udp(loopback()).unwrap());
        let here_address = here.local_addr().unwrap();
        let there_address = there.local_addr().unwrap();
        let echo = async {
            for (remote, datagram) in receive(&there, 24).await {
                assert_eq!(remote, here_address);
                let reply = Transmit {
                    destination: remote,
                    ecn: None,
                    contents: &datagram,
                    segment_size: None,
                    src_ip: None,
                };
                assert!(there.try_send(&reply));
            }
        };
        let ask = async {
            let mut contents = Vec::new();
            for number in 0..24u8 {
                contents.extend_from_slice(&[number; 1200]);
            }
            let segments = here.segments_max().min(8);
            for chunk in contents.chunks(segments * 1200) {
                let batch = Transmit {
                    destination: there_address,
                    ecn: None,
                    contents: chunk,
                    segment_size: Some(1200),
                    src_ip: None,
                };
                assert!(here.try_send(&batch));
            }
            let mut answers = receive(&here, 24).await;
            answers.sort_by(|a, b| a.1.cmp(&b.1));
            for (number, (remote, datagram)) in answers.iter().enumerate() {
                assert_eq!((*remote, datagram.as_slice()), (there_address, [number as u8; 1200].as_slice()));
            }
        };
        echo.await_with(ask).await;
    });
}

fn one_call_sends_to_several_sockets_and_skips_what_cannot_be_sent(backend: IoBackend) {
    on_a_core(backend, |core| async move {
        let [sender, first, second] = [(); 3].map(|()| core.bind_udp(loopback()).unwrap());
        let bytes = vec![7; 70_000];
        let source = "127.0.0.2".parse().unwrap();
        let segments = sender.segments_max().min(3);
        let transmit = |to: &UdpSocket, len: usize, segment_size| Transmit {
            destination: to.local_addr().unwrap(),
            ecn: Some(EcnCodepoint::Ect0),
            contents: &bytes[..len],
            segment_size,
            src_ip: Some(source),
        };
        let all = [
            transmit(&first, 1200 * segments, Some(1200)),
            transmit(&first, bytes.len(), None),
            transmit(&second, 5, None),
            transmit(&first, 9, Some(1200)),
        ];
        assert_eq!(sender.try_send_all(all.iter().cloned()), all.len());
        let lengths: Vec<_> =
            receive(&first, segments + 1).await.iter().map(|(_, bytes)| bytes.len()).collect();
        assert_eq!(lengths, [vec![1200; segments], vec![9]].concat());
        let mut batch = ReceiveBatch::default();
        while !second.try_receive(&mut batch).unwrap() {
            second.readable().await;
        }
        let received = batch.pop().unwrap();
        assert_eq!(
            (received.remote.ip(), received.ecn, received.bytes.len()),
            (source, Some(EcnCodepoint::Ect0), 5)
        );
    });
}

fn a_socket_dropped_after_an_unfinished_wait_releases_its_port(backend: IoBackend) {
    on_a_core(backend, |core| async move {
        let socket = core.bind_udp(loopback()).unwrap();
        let address = socket.local_addr().unwrap();
        let pause = Duration::from_millis(20);
        assert!(unless(core.sleep(pause), socket.readable()).await.is_none());
        drop(socket);
        core.sleep(pause).await;
        core.bind_udp(address).unwrap();
    });
}

/// Runs both futures to completion in one task.
trait AwaitWith: Future<Output = ()> + Sized {
    async fn await_with(self, other: impl Future<Output = ()>) {
        let mut first = std::pin::pin!(self);
        let mut second = std::pin::pin!(other);
        let mut first_done = false;
        let mut second_done = false;
        std::future::poll_fn(move |context| {
            first_done = first_done || first.as_mut().poll(context).is_ready();
            second_done = second_done || second.as_mut().poll(context).is_ready();
            if first_done && second_done { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
        })
        .await;
    }
}

impl<F: Future<Output = ()>> AwaitWith for F {}

tests![
    a_socket_dropped_after_an_unfinished_wait_releases_its_port,
    datagrams_sent_as_one_batch_come_back_one_by_one,
    one_call_sends_to_several_sockets_and_skips_what_cannot_be_sent
];
