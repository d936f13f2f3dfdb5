//! Scripts and functions.

use ringdove::codec::Json;
use ringdove::error::WriteOutcome;
use ringdove::map::Libraries;
use ringdove::{Caller, Error, Map, Script};

const LIBRARY: &str = "#!lua name=counters
redis.register_function('bump', function(keys, args) return redis.call('INCRBY', keys[1], args[1]) end)
redis.register_function{function_name='peek', flags={'no-writes'}, callback=function(keys) return redis.call('GET', keys[1]) end}";

async fn use_scripts<C: Caller>(map: Map<str, (u8, bool), C>, libraries: Libraries<C>) -> Result<(), Error> {
    // The comment makes the script unknown to the node, so that the first call has to send the source.
    let swap = Script::new(format!("return redis.call('GETSET', KEYS[1], ARGV[1]) -- {}", map.id()));
    for (new, old) in [((1u8, true), None), ((2, false), Some((1u8, true)))] {
        assert_eq!(map.script(&swap).key("k").value(&new).run_for_value::<(u8, bool)>().await?, old);
    }
    let refused = map.script(&swap).key("k").arg("x").read_only().run::<()>().await;
    assert!(matches!(refused, Err(Error::Script(_))), "{refused:?}");
    assert_eq!(map.get("k").await?, Some((2, false)));

    let mixed = Script::new("return {ARGV[1] + 1, '1.5', {true, false}, redis.sha1hex(ARGV[2])}");
    let call = map.script(&mixed).arg(&-3).arg("return 1").read_only();
    assert_eq!(
        call.run().await,
        Ok((-2i64, 1.5, vec![true, false], Script::new("return 1").hash().to_owned()))
    );
    assert!(matches!(call.run::<u64>().await, Err(Error::Decode(_))));
    let waiting = Script::new("return redis.call('XREAD', 'BLOCK', 0, 'STREAMS', KEYS[1], '$')");
    assert_eq!(map.script(&waiting).key("stream").run().await, Ok(None::<()>));

    let failing = Script::new("redis.call('INCR', KEYS[1]) return redis.call('LLEN', KEYS[1])");
    let error = map.script(&failing).key("n").run::<()>().await.expect_err("a wrong type");
    assert_eq!(
        (error.write_outcome(), map.with_unchecked_codec::<i64, _>(Json).get("n").await?),
        (WriteOutcome::Unknown, Some(1))
    );

    assert_eq!(libraries.load(LIBRARY).await?, "counters");
    assert!(matches!(libraries.load(LIBRARY).await, Err(Error::Command(_))));
    assert_eq!(libraries.replace(LIBRARY).await?, "counters");
    assert_eq!(map.function("bump").key("n").arg(&4).run().await, Ok(5));
    assert_eq!(map.function("peek").key("n").read_only().run().await, Ok(5));
    assert_eq!([libraries.delete("counters").await?, libraries.delete("counters").await?], [true, false]);
    assert!(matches!(map.function("peek").key("n").run::<()>().await, Err(Error::Script(_))));
    Ok(())
}

with_both!(scripts_and_functions_run, |caller| use_scripts(caller.open("map").await?, caller.libraries())
    .await);
