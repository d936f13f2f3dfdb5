//! Scripts and functions reach a node that joins later, and survive when all nodes are killed.

use crate::returning::{Fault, Group};
use ringdove_core::resp::Reply;

const LIBRARY: &str = "#!lua name=birds\nredis.register_function('wings', function() return 2 end)";

#[test]
fn loaded_code_survives_a_join_and_the_death_of_all_nodes() {
    let mut group = Group::start(2, &["--partitions", "8"], Fault::Kill);
    let Reply::Bulk(hash) = group.client(1).call(&["SCRIPT", "LOAD", "return 1"]).unwrap() else {
        panic!("no hash")
    };
    assert_eq!(group.client(0).call(&["FUNCTION", "LOAD", LIBRARY]).unwrap(), Reply::Bulk(b"birds".to_vec()));
    let audit = |group: &mut Group| {
        group.serves();
        for mut client in (0..3).map(|index| group.client(index)) {
            assert_eq!(client.call(&[&b"EVALSHA"[..], &hash, b"1", b"a"]).unwrap(), Reply::Integer(1));
            assert_eq!(client.words("FCALL wings 1 b").unwrap(), Reply::Integer(2));
        }
    };
    group.add();
    audit(&mut group);
    group.kill_all();
    (0..3).for_each(|index| group.restart(index));
    audit(&mut group);
}
