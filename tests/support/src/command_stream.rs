//! A seeded stream of Redis commands over few keys, for comparing ringdove with a real server.
//!
//! Replies of two servers that start empty and get the same stream must be equal byte for byte,
//! except for those that [`is_timed`] names: they depend on when the command arrived.

/// Generates random commands with a seeded splitmix64 generator.
#[derive(Clone, Debug)]
pub struct CommandStream {
    state: u64,
}

/// These keys share a slot, so that multi-key commands never fail with `CROSSSLOT`.
const KEYS: [&str; 6] = ["{t}a", "{t}b", "{t}c", "{t}d", "{t}e", "{t}f"];
const VALUES: [&str; 16] = [
    "",
    "v",
    "hello world",
    "0",
    "1",
    "-7",
    "42",
    "007",
    "+1",
    "3.14",
    "1e3",
    "abc",
    "9223372036854775807",
    "-9223372036854775808",
    "9223372036854775800",
    "0.1",
];
const FIELDS: [&str; 8] = ["a", "ab", "b", "c", "", "42", "-7", "hello world"];
const INTEGERS: [&str; 16] = [
    "0",
    "1",
    "-1",
    "2",
    "5",
    "10",
    "-3",
    "100",
    "x",
    "",
    "1.5",
    "9223372036854775807",
    "-9223372036854775808",
    "9223372036854775808",
    "07",
    "-100",
];
const FLOATS: [&str; 12] =
    ["0.1", "0.2", "-1.5", "3.0e3", "1e-17", "x", "inf", "nan", "100000000000", "-0", ".5", "1e20"];
const TIMEOUTS: [&str; 4] = ["0.001", "0.001", "x", "-1"];
/// Expiry times that are invalid, already past, or too far in the future to be reached during a test.
const SECONDS: [&str; 8] =
    ["1000", "2000", "5000", "0", "-1", "x", "9223372036854775807", "9223372036854775"];
const MILLIS: [&str; 7] =
    ["1000000", "2000000", "0", "-1", "x", "9223372036854775807", "-9223372036854775808"];
const UNIX_SECONDS: [&str; 6] = ["4000000000", "5000000000", "1", "0", "-1", "x"];
const UNIX_MILLIS: [&str; 6] = ["4000000000000", "5000000000000", "1", "0", "-1", "x"];

/// `DUMP` payloads that are valid UTF-8: a string, a list, a set, a hash, a sorted set, and invalid payloads.
const DUMPS: [&str; 7] = [
    "\x00\x0282\x0a\x00YR\x06JlC}Y",
    "\x01\x02\x0282\x01a\x0a\x00m@h3\x0eq\x0f1",
    "\x02\x02\x03161\x01a\x0a\x00\x18PnQ\x09l\x01/",
    "\x04\x01\x01a\x03295\x0a\x00=\x0b\x1b=w\x1ao*",
    "\x03\x01\x01a\x03317\x0a\x00q\x04\x01\x18w\x15V%",
    "\x08\x01a\x03243\x0a\x00YNis\x1f_{k",
    "x",
];

impl CommandStream {
    /// A stream that depends only on the seed.
    pub fn new(seed: u64) -> CommandStream {
        CommandStream { state: seed }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.state = self.state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((z ^ (z >> 31)) % bound as u64) as usize
    }

    fn pick(&mut self, from: &[&'static str]) -> &'static str {
        from[self.below(from.len())]
    }

    fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }

    /// A command on the bits of strings.
    fn on_bits(
        &mut self,
        key: &'static str,
        other: &'static str,
        integer: &'static str,
    ) -> Vec<&'static str> {
        let offset = self.pick(&["0", "1", "7", "8", "13", "100", "-1", "x", "4294967296000"]);
        let kind = self.pick(&["u1", "u8", "i5", "i16", "u63", "i64", "u64", "i0", "x"]);
        let place = self.pick(&["0", "3", "#1", "#2", "17", "-1", "#x"]);
        let bit = self.pick(&["0", "1", "1", "2"]);
        // Redis 7.0 accepts an invalid range if the key is absent, so `next_recent` generates those.
        let [start, end] = [0; 2].map(|_| self.pick(&INTEGERS)).map(|text| match text.parse::<i64>() {
            Ok(number) if number.to_string() == text => text,
            _ => "-1",
        });
        match self.below(12) {
            0 => vec!["GETBIT", key, offset],
            1..3 => vec!["SETBIT", key, offset, bit],
            3 => vec!["BITCOUNT", key],
            4 => vec!["BITCOUNT", key, start, end],
            5 => vec!["BITCOUNT", key, start, end, self.pick(&["BIT", "byte"])],
            6 => vec!["BITPOS", key, bit],
            7 => vec!["BITPOS", key, bit, start],
            8 => vec!["BITPOS", key, bit, start, end, self.pick(&["BIT", "byte"])],
            9 => vec!["BITOP", self.pick(&["AND", "or", "XOR", "NOT", "x"]), key, other],
            10 => vec!["BITOP", self.pick(&["AND", "or", "XOR", "NOT"]), key, other, self.pick(&KEYS)],
            _ => {
                let mode = self.pick(&["WRAP", "sat", "FAIL", "x"]);
                let command = self.pick(&["BITFIELD", "BITFIELD", "BITFIELD_RO"]);
                let mut args = vec![command, key, "GET", kind, place];
                if !self.one_in(4) {
                    args.extend(["OVERFLOW", mode, self.pick(&["SET", "INCRBY"]), kind, place, integer]);
                }
                args
            }
        }
    }

    /// A HyperLogLog command. It writes separate keys, because the two servers may encode the values
    /// differently.
    fn on_a_sketch(&mut self, value: &'static str) -> Vec<&'static str> {
        let (key, other) = (self.pick(&["{t}p", "{t}q"]), self.pick(&["{t}p", "{t}q"]));
        match self.below(6) {
            0..3 => vec!["PFADD", key, value, self.pick(&INTEGERS), self.pick(&FLOATS)],
            3 => vec!["PFCOUNT", self.pick(&KEYS)],
            4 => vec!["PFCOUNT", key, other],
            _ => vec!["PFMERGE", key, other],
        }
    }

    /// A command on a hash, occasionally on a key of the wrong type.
    fn on_a_hash(&mut self, value: &'static str, integer: &'static str) -> Vec<&'static str> {
        let key = if self.one_in(12) { self.pick(&KEYS) } else { self.pick(&["{t}g", "{t}h"]) };
        let (field, other) = (self.pick(&FIELDS), self.pick(&FIELDS));
        match self.below(20) {
            0..3 => vec!["HSET", key, field, value],
            3 => vec!["HSET", key, field, value, other, integer],
            4 => vec!["HMSET", key, field, value, other, integer],
            5 => vec!["HSETNX", key, field, value],
            6 => vec!["HGET", key, field],
            7 => vec!["HMGET", key, field, other],
            8 => vec!["HGETALL", key],
            9 => vec![self.pick(&["HKEYS", "HVALS", "HLEN"]), key],
            10 => vec![self.pick(&["HEXISTS", "HSTRLEN"]), key, field],
            11..13 => vec!["HDEL", key, field, other],
            13..15 => vec!["HINCRBY", key, field, integer],
            15 => vec!["HINCRBYFLOAT", key, field, self.pick(&FLOATS)],
            16 => vec![
                "HSCAN",
                key,
                "0",
                self.pick(&["COUNT", "MATCH", "foo"]),
                self.pick(&["10", "*", "a*", "0"]),
            ],
            // With any other count, the reply would be a random selection.
            17 => vec!["HRANDFIELD", key, self.pick(&["100", "0", "x"]), "WITHVALUES"],
            18 => vec!["OBJECT", "ENCODING", "{t}g"],
            _ => vec!["DEL", key],
        }
    }

    /// A command on sets, occasionally on a key of the wrong type.
    fn on_a_set(&mut self, integer: &'static str) -> Vec<&'static str> {
        let [key, other, third] = [0; 3].map(|_| match self.one_in(15) {
            true => self.pick(&KEYS),
            false => self.pick(&["{t}s", "{t}t", "{t}u"]),
        });
        let (member, second) = (self.pick(&FIELDS), self.pick(&FIELDS));
        match self.below(20) {
            0..5 => vec!["SADD", key, member, second, integer],
            5..7 => vec!["SREM", key, member, second],
            7 => vec!["SISMEMBER", key, member],
            8 => vec!["SMISMEMBER", key, member, second],
            9 => vec![self.pick(&["SMEMBERS", "SCARD"]), key],
            10 => vec!["SMOVE", key, other, member],
            11..13 => vec![self.pick(&["SINTER", "SUNION", "SDIFF"]), key, other, third],
            13..15 => vec![self.pick(&["SINTERSTORE", "SUNIONSTORE", "SDIFFSTORE"]), key, other, third],
            15 => vec!["SINTERCARD", self.pick(&["2", "1", "0", "3", "x"]), key, other],
            16 => vec!["SINTERCARD", "2", key, other, "LIMIT", self.pick(&["0", "1", "-1", "x"])],
            17 => vec!["SSCAN", key, "0", "COUNT", "100"],
            // With any other count, the reply would be a random selection.
            18 => vec![self.pick(&["SPOP", "SRANDMEMBER"]), key, self.pick(&["100", "0", "x"])],
            _ => vec!["DEL", key],
        }
    }

    /// A command on lists, occasionally on a key of the wrong type.
    fn on_a_list(&mut self, integer: &'static str) -> Vec<&'static str> {
        let [key, other] = [0; 2].map(|_| match self.one_in(15) {
            true => self.pick(&KEYS),
            false => self.pick(&["{t}l", "{t}m"]),
        });
        let (item, pivot, end) =
            (self.pick(&FIELDS), self.pick(&FIELDS), self.pick(&["LEFT", "right", "up"]));
        let count = self.pick(&["0", "1", "2", "-1", "-2", "5", "x"]);
        let timeout = self.pick(&TIMEOUTS);
        match self.below(26) {
            0..3 => vec!["RPUSH", key, item, pivot, item],
            3..5 => vec!["LPUSH", key, item, integer],
            5 => vec![self.pick(&["LPUSHX", "RPUSHX"]), key, item],
            6 => vec![self.pick(&["LPOP", "RPOP"]), key],
            7 => vec![self.pick(&["LPOP", "RPOP"]), key, count],
            8 => vec!["LLEN", key],
            9 => vec!["LINDEX", key, count],
            10..13 => vec!["LRANGE", key, count, self.pick(&["-1", "0", "3", "100", "x"])],
            13 => vec!["LSET", key, count, item],
            14..16 => vec!["LINSERT", key, self.pick(&["BEFORE", "after", "near"]), pivot, item],
            16 => vec!["LREM", key, count, item],
            17 => vec!["LTRIM", key, count, self.pick(&["-1", "-2", "3", "x"])],
            18 => vec!["LPOS", key, item, self.pick(&["RANK", "COUNT", "MAXLEN", "foo"]), count],
            19 => vec!["LMOVE", key, other, end, self.pick(&["LEFT", "RIGHT"])],
            20 => vec!["RPOPLPUSH", key, other],
            21 => vec!["LMPOP", self.pick(&["2", "1", "0", "x"]), key, other, end, "COUNT", count],
            // The blocking commands either find an element or time out quickly.
            22 => vec![self.pick(&["BLPOP", "BRPOP"]), key, other, timeout],
            23 => vec!["BRPOPLPUSH", key, other, timeout],
            24 => vec!["BLMPOP", "0.001", self.pick(&["2", "2", "0"]), key, other, end, "COUNT", count],
            _ => vec!["BLMOVE", key, other, end, "LEFT", timeout],
        }
    }

    /// A command on sorted sets, occasionally on a key of the wrong type.
    fn on_a_sorted_set(&mut self) -> Vec<&'static str> {
        let [key, other] = [0; 2].map(|_| match self.one_in(15) {
            true => self.pick(&["{t}a", "{t}s", "{t}l"]),
            false => self.pick(&["{t}y", "{t}z"]),
        });
        let (member, second) = (self.pick(&FIELDS), self.pick(&FIELDS));
        let [score, more] = [0; 2].map(|_| self.pick(&["1", "2", "-3", "2.5", "inf", "-inf", "x", "10"]));
        let [low, high] = [0; 2]
            .map(|_| self.pick(&["-inf", "+inf", "(1", "2", "0", "(2.5", "x", "", "(", "1e400", "nan"]));
        let [start, stop] = [0; 2].map(|_| self.pick(&["0", "1", "-1", "-2", "5", "x"]));
        let store = self.one_in(3);
        let end = self.pick(&["MIN", "max", "mid"]);
        match self.below(32) {
            0..4 => vec!["ZADD", key, score, member, more, second],
            4..6 => {
                let options = ["NX", "XX", "GT", "LT", "CH", "incr"];
                vec!["ZADD", key, self.pick(&options), self.pick(&options), score, member]
            }
            6 => vec!["ZINCRBY", key, score, member],
            7 => vec!["ZREM", key, member, second],
            8 => vec![self.pick(&["ZSCORE", "ZRANK", "ZREVRANK"]), key, member],
            9 => vec!["ZMSCORE", key, member, second],
            10 => vec!["ZCARD", key],
            11 => vec![self.pick(&["ZPOPMIN", "ZPOPMAX"]), key],
            12 => vec![self.pick(&["ZPOPMIN", "ZPOPMAX"]), key, self.pick(&["0", "1", "2", "-1", "x"])],
            13 => vec!["ZRANGE", key, start, stop, self.pick(&["WITHSCORES", "REV", "BYLEX", "foo"])],
            14 => vec!["ZRANGE", key, low, high, "BYSCORE", self.pick(&["WITHSCORES", "REV"])],
            15 => vec!["ZRANGE", key, low, high, "BYSCORE", "LIMIT", start, stop],
            16 => vec![self.pick(&["ZRANGEBYSCORE", "ZREVRANGEBYSCORE"]), key, low, high, "WITHSCORES"],
            17 => {
                vec![self.pick(&["ZRANGEBYSCORE", "ZREVRANGEBYSCORE"]), key, low, high, "LIMIT", start, stop]
            }
            18 => vec!["ZREVRANGE", key, start, stop, "WITHSCORES"],
            19 => vec!["ZCOUNT", key, low, high],
            20 => vec![self.pick(&["ZREMRANGEBYRANK", "ZREMRANGEBYSCORE"]), key, start, stop],
            21 => vec!["ZMPOP", self.pick(&["2", "1", "0"]), key, other, end, "COUNT", "2"],
            22 if store => {
                vec![self.pick(&["ZUNIONSTORE", "ZINTERSTORE", "ZDIFFSTORE"]), key, "2", key, other]
            }
            22 => vec![self.pick(&["ZUNION", "ZINTER", "ZDIFF"]), "2", key, other, "WITHSCORES"],
            23 if store => vec!["ZUNIONSTORE", key, "2", key, other, "WEIGHTS", "2", score],
            23 => vec![
                "ZUNION",
                "2",
                key,
                other,
                "AGGREGATE",
                self.pick(&["MIN", "max", "SUM", "foo"]),
                "WITHSCORES",
            ],
            24 => vec!["ZRANGESTORE", key, other, start, stop],
            25 => vec![self.pick(&["BZPOPMIN", "BZPOPMAX"]), key, other, self.pick(&TIMEOUTS)],
            26 => vec!["BZMPOP", "0.001", self.pick(&["2", "2", "0"]), key, other, end, "COUNT", stop],
            27 => vec!["ZINTERCARD", "2", key, other, "LIMIT", self.pick(&["0", "1", "-1", "x"])],
            // With any other count, the reply would be a random selection.
            28 => vec!["ZRANDMEMBER", key, self.pick(&["100", "0", "x"]), "WITHSCORES"],
            29 => vec!["ZSCAN", key, "0", "COUNT", "100", "MATCH", self.pick(&["*", "a*"])],
            30 => vec!["ZRANGE", key, start, stop, "LIMIT", "0", self.pick(&["-1", "1"])],
            _ if store => vec!["DEL", key],
            _ => vec!["ZADD", key, "nan", member],
        }
    }

    /// A lexicographic range command. It uses a sorted set whose scores are all equal, as those commands
    /// require.
    fn on_names(&mut self) -> Vec<&'static str> {
        let key = "{t}names";
        let [first, last] =
            [0; 2].map(|_| self.pick(&["-", "+", "-", "+", "[a", "(b", "[ab", "(", "[c", "x"]));
        let [offset, count] = [0; 2].map(|_| self.pick(&["0", "1", "2", "-1"]));
        let range = self.pick(&["ZRANGEBYLEX", "ZREVRANGEBYLEX"]);
        match self.below(9) {
            0..3 => vec!["ZADD", key, "0", self.pick(&FIELDS), "0", self.pick(&FIELDS)],
            3 => vec![range, key, first, last],
            4 => vec![range, key, first, last, "LIMIT", offset, count],
            5 => vec!["ZRANGE", key, first, last, "BYLEX"],
            6 => vec!["ZRANGE", key, first, last, "BYLEX", "REV", "LIMIT", offset, count],
            7 => vec!["ZLEXCOUNT", key, first, last],
            _ => vec!["ZREMRANGEBYLEX", key, first, last],
        }
    }

    /// A KEYS or SCAN command. The COUNT of SCAN is large enough to cover all keys in one call.
    fn on_all_keys(&mut self) -> Vec<&'static str> {
        let pattern = self.pick(&["*", "*[a-f]", "*x?", "*[^a-m]", "none"]);
        match self.below(3) {
            0 => vec!["KEYS", pattern],
            1 => vec!["SCAN", "0", "COUNT", "100000", "MATCH", pattern],
            _ => vec![
                "SCAN",
                "0",
                "COUNT",
                "100000",
                "TYPE",
                self.pick(&["string", "hash", "list", "set", "zset"]),
            ],
        }
    }

    /// A geospatial command, occasionally on a key of the wrong type.
    fn on_places(&mut self) -> Vec<&'static str> {
        let [key, other] = [0; 2].map(|_| match self.one_in(15) {
            true => self.pick(&KEYS),
            false => self.pick(&["{t}o", "{t}w"]),
        });
        let [member, second] = [0; 2].map(|_| self.pick(&["a", "b", "c", "d", "e", "f"]));
        let [x, more_x] = [0; 2].map(|_| {
            self.pick(&["0", "15.087269", "-179.9", "180", "13.361389", "179.5", "-70.5", "14", "181", "x"])
        });
        let [y, more_y] =
            [0; 2].map(|_| self.pick(&["0", "37.502669", "85", "-85.05", "66.5", "38", "-33.4", "86"]));
        let size = self.pick(&["0", "1", "200", "3000", "7000", "20000", "20000", "-1", "x"]);
        let unit = self.pick(&["km", "km", "KM", "mi", "m", "ft", "yd"]);
        let count = self.pick(&["1", "2", "100", "0", "x"]);
        let options = ["ASC", "DESC", "WITHDIST", "WITHCOORD", "withhash", "ANY", "foo"];
        let [option, last] = [0; 2].map(|_| self.pick(&options));
        let command = self.pick(&["GEORADIUS", "GEORADIUS_RO"]);
        let by_member = self.pick(&["GEORADIUSBYMEMBER", "GEORADIUSBYMEMBER_RO"]);
        match self.below(20) {
            0..4 => vec!["GEOADD", key, x, y, member],
            4 => vec!["GEOADD", key, x, y, member, more_x, more_y, second],
            5 => vec!["GEOADD", key, self.pick(&["NX", "xx", "CH", "GT"]), x, y, member],
            6 => vec![self.pick(&["GEOPOS", "GEOHASH"]), key, member, second],
            7 => vec!["GEODIST", key, member, second, unit],
            8 => vec!["GEOSEARCH", key, "FROMLONLAT", x, y, "BYRADIUS", size, unit, option, last],
            9 => vec!["GEOSEARCH", key, "FROMMEMBER", member, "BYRADIUS", size, unit, option],
            10 => vec!["GEOSEARCH", key, "FROMLONLAT", x, y, "BYBOX", size, "900", unit, option],
            11 => vec!["GEOSEARCH", key, "BYBOX", "700", size, unit, "FROMMEMBER", member, "COUNT", count],
            12 => vec!["GEOSEARCHSTORE", key, other, "FROMLONLAT", x, y, "BYRADIUS", size, unit],
            13 => vec!["GEOSEARCHSTORE", key, other, "FROMLONLAT", x, y, "BYBOX", size, size, unit, option],
            14 => vec![command, key, x, y, size, unit, option, last],
            15 => vec![command, key, x, y, size, unit, "COUNT", count, option],
            16 => vec![command, key, x, y, size, unit, self.pick(&["STORE", "storedist"]), other],
            17 => vec![by_member, key, member, size, unit, option, last],
            18 => vec![by_member, key, member, size, unit, "STORE", other],
            _ if self.one_in(2) => vec!["DEL", key],
            _ => vec!["ZCARD", key],
        }
    }

    /// A SORT or LCS command, or a write that prepares their input.
    fn on_an_order(&mut self, key: &'static str, other: &'static str) -> Vec<&'static str> {
        let [number, weight] = [0; 2].map(|_| self.pick(&["1", "2", "10", "-7", "1.5", "42", "", "03"]));
        let weight_key = self.pick(&["{t}x1", "{t}x2", "{t}x10", "{t}x-7", "{t}x42"]);
        let collection = self.pick(&["{t}n", "{t}n", "{t}l", "{t}m", "{t}y"]);
        let any = self.pick(&["{t}n", "{t}l", "{t}s", "{t}z", "{t}h"]);
        let order = self.pick(&["ASC", "DESC", "desc"]);
        let [offset, count] = [0; 2].map(|_| self.pick(&["0", "1", "3", "-1", "100", "x"]));
        let pattern = self.pick(&["{t}x*", "{t}*", "{t}*->a", "#", "x", "{t}*->"]);
        let option = self.pick(&["LEN", "IDX", "WITHMATCHLEN", "foo"]);
        match self.below(18) {
            0..4 => vec!["RPUSH", "{t}n", number, weight],
            4..6 => vec!["SET", weight_key, weight],
            6 => vec![self.pick(&["SORT", "SORT_RO"]), any, "ALPHA", order, "LIMIT", offset, count],
            7 => vec!["SORT", any, order],
            8 => vec!["SORT", any, "ALPHA", "GET", pattern, "GET", "#"],
            9 => vec!["SORT", collection, "BY", "{t}x*", order, "GET", pattern, "LIMIT", offset, count],
            // Only lists give a defined order to elements with equal weights.
            10 => vec!["SORT", "{t}n", "BY", "{t}x*", "ALPHA", order],
            11 => vec!["SORT", collection, "BY", "nosort", order, "LIMIT", offset, count],
            12 => vec!["SORT", any, "BY", pattern, "STORE", self.pick(&["{t}m", "{t}n"])],
            13 => vec!["SORT_RO", collection, "BY", "{t}x*", "STORE", "{t}n"],
            14 => vec!["DEL", "{t}n"],
            15 => vec!["LCS", key, other],
            16 => vec!["LCS", key, other, option],
            _ => vec!["LCS", key, other, "IDX", "MINMATCHLEN", offset, option],
        }
    }

    /// A RESTORE command, or a command on the restored key.
    fn on_a_dump(&mut self) -> Vec<&'static str> {
        let mut args =
            vec!["RESTORE", "{t}r", self.pick(&["0", "0", "1000000", "-1", "x"]), self.pick(&DUMPS)];
        match self.below(8) {
            0 => return vec!["TYPE", "{t}r"],
            1 => return vec!["SORT", "{t}r", "ALPHA"],
            2 => return vec!["DEL", "{t}r"],
            3 => {}
            4 => args.extend(["REPLACE", self.pick(&["ABSTTL", "foo"])]),
            5 => args.extend([
                "REPLACE",
                self.pick(&["IDLETIME", "FREQ"]),
                self.pick(&["7", "-1", "300", "x"]),
            ]),
            _ => args.push("replace"),
        }
        args
    }

    /// A command that needs Redis 8.8, or whose reply has changed since Redis 7.0.
    pub fn next_recent(&mut self) -> Vec<&'static str> {
        const DIGESTS: [&str; 3] = ["f7042be43fb80714", "F7042BE43FB80714", "0000000000000000"];
        const SCORES: [&str; 8] =
            ["1", "2.5", "1e17", "1700000000123456789", "9e18", "0.00005", "-1.25e-7", "inf"];
        let [key, other, third] =
            [0; 3].map(|_| self.pick(&["{t}a", "{t}b", "{t}c", "{t}a", "{t}b", "{t}z"]));
        let value = self.pick(&["v", "v", "7", "-2", "1.5", "hello world", "9223372036854775800"]);
        let condition = match self.one_in(2) {
            true => [self.pick(&["IFEQ", "ifne"]), self.pick(&["v", "7", "EX", "GET"])],
            false => [self.pick(&["IFDEQ", "IFDNE"]), self.pick(&DIGESTS)],
        };
        let [low, high] = [0; 2].map(|_| self.pick(&["-", "+", "[a", "(b", "[ab", "(", "[c"]));
        let (mut args, options): (_, &[_]) = match self.below(22) {
            0..3 => (vec!["SET", key, value, condition[0], condition[1]], &["GET", "KEEPTTL", "EX 1000"]),
            3 => (vec!["DELEX", key, condition[0], condition[1]], &["x"]),
            4 => (vec![self.pick(&["DELEX", "DIGEST", "GET", "PERSIST"]), key], &[]),
            5..7 => (
                vec!["MSETEX", self.pick(&["2", "2", "2", "1", "9", "0"]), key, value, other, "v"],
                &["NX", "XX", "KEEPTTL", "EX 1000", "PXAT 4000000000000", "EX 0", "GET"],
            ),
            7..11 => (
                vec!["INCREX", key],
                &[
                    "BYINT 9",
                    "BYINT -20",
                    "BYFLOAT 0.1",
                    "BYFLOAT -1e3",
                    "LBOUND -5",
                    "LBOUND 0.5",
                    "UBOUND 8",
                    "SATURATE",
                    "SATURATE",
                    "EX 1000",
                    "EXAT 1",
                    "ENX",
                    "PERSIST",
                ],
            ),
            11..13 => {
                let operation = self.pick(&["DIFF", "diff1", "ANDOR", "ONE", "AND"]);
                (vec!["BITOP", operation, "{t}c", other], &["{t}a", "{t}b", "{t}c", "{t}none"])
            }
            13 => (vec!["MGET", key, other, third], &[]),
            14..16 => (vec!["ZADD", "{t}y", self.pick(&SCORES), self.pick(&FIELDS)], &[]),
            16 => {
                let command = self.pick(&["ZUNION", "ZINTER"]);
                (vec![command, "2", "{t}y", "{t}s", "WITHSCORES"], &["AGGREGATE COUNT", "WEIGHTS 2 0.5"])
            }
            17 => (vec![self.pick(&["ZRANGEBYLEX", "ZREVRANGEBYLEX", "ZLEXCOUNT"]), "{t}y", low, high], &[]),
            18 => (vec![self.pick(&["SADD", "SADD", "SREM"]), "{t}s", self.pick(&["42", "-7", "3"])], &[]),
            19 => (vec!["BITCOUNT", key], &["0 -1", "-3 -9", "3 21 BIT", "1", "x", "BYTE"]),
            20 => (vec!["BITPOS", key, "1"], &["0 -1", "-3 -9", "3 21 BIT", "1", "x", "BYTE"]),
            _ => (vec!["ZUNIONSTORE", "{t}z", "1", "{t}y"], &["AGGREGATE COUNT"]),
        };
        for _ in 0..if options.is_empty() { 0 } else { self.below(4) } {
            args.extend(self.pick(options).split(' '));
        }
        args
    }

    /// Appends an expiry option and its argument, which may be invalid.
    fn expiry(&mut self, args: &mut Vec<&'static str>) {
        let (option, amounts): (_, &[&'static str]) = match self.below(4) {
            0 => ("EX", &SECONDS),
            1 => ("px", &MILLIS),
            2 => ("EXAT", &UNIX_SECONDS),
            _ => ("PXAT", &UNIX_MILLIS),
        };
        args.push(option);
        if !self.one_in(20) {
            let amount = if self.one_in(3) { self.pick(amounts) } else { amounts[0] };
            args.push(amount);
        }
    }
}

impl Iterator for CommandStream {
    type Item = Vec<&'static str>;

    fn next(&mut self) -> Option<Vec<&'static str>> {
        let (key, other) = (self.pick(&KEYS), self.pick(&KEYS));
        let (value, integer) = (self.pick(&VALUES), self.pick(&INTEGERS));
        let mut args = match self.below(168) {
            0..6 => {
                let mut args = vec!["SET", key, value];
                for _ in 0..self.below(3) {
                    if self.one_in(2) {
                        self.expiry(&mut args);
                    } else {
                        let option = self.pick(&["NX", "XX", "GET", "KEEPTTL", "xx", "foo", "PERSIST"]);
                        args.push(option);
                    }
                }
                args
            }
            6..8 => vec!["GET", key],
            8 => vec!["SETNX", key, value],
            9 => vec!["SETEX", key, self.pick(&SECONDS), value],
            10 => vec!["PSETEX", key, self.pick(&MILLIS), value],
            11 => vec!["GETSET", key, value],
            12 => vec!["GETDEL", key],
            13..15 => {
                let mut args = vec!["GETEX", key];
                match self.below(4) {
                    0 => {}
                    1 => args.push("PERSIST"),
                    _ => self.expiry(&mut args),
                }
                args
            }
            15 => vec!["APPEND", key, value],
            16 => vec!["STRLEN", key],
            17..19 => vec!["GETRANGE", key, integer, self.pick(&INTEGERS)],
            19 => vec!["SUBSTR", key, integer, self.pick(&INTEGERS)],
            20..22 => {
                vec!["SETRANGE", key, self.pick(&["0", "3", "40", "-1", "x", "9223372036854775807"]), value]
            }
            22 => vec!["MGET", key, other, self.pick(&KEYS)],
            23 => vec!["MSET", key, value, other, integer],
            24 => vec!["MSETNX", key, value, other, integer],
            25 => vec!["INCR", key],
            26 => vec!["DECR", key],
            27 => vec!["INCRBY", key, integer],
            28 => vec!["DECRBY", key, integer],
            29..31 => vec!["INCRBYFLOAT", key, self.pick(&FLOATS)],
            31 => vec![self.pick(&["DEL", "UNLINK", "EXISTS", "TOUCH"]), key, other],
            32 => vec!["DEL", key],
            33 => vec!["TYPE", key],
            34 => vec!["RENAME", key, other],
            35 => vec!["RENAMENX", key, other],
            36 => {
                let mut args = vec!["COPY", key, other];
                for _ in 0..self.below(3) {
                    let option = self.pick(&["REPLACE", "DB", "0", "foo"]);
                    args.push(option);
                }
                args
            }
            37..41 => {
                let (command, amounts): (_, &[&'static str]) = match self.below(4) {
                    0 => ("EXPIRE", &SECONDS),
                    1 => ("PEXPIRE", &MILLIS),
                    2 => ("EXPIREAT", &UNIX_SECONDS),
                    _ => ("PEXPIREAT", &UNIX_MILLIS),
                };
                let mut args = vec![command, key, self.pick(amounts)];
                for _ in 0..self.below(3) {
                    let option = self.pick(&["NX", "XX", "GT", "LT", "gt", "foo"]);
                    args.push(option);
                }
                args
            }
            41..43 => vec![self.pick(&["TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME"]), key],
            43 => vec!["PERSIST", key],
            44 => vec!["DBSIZE"],
            45 => vec!["PING", value],
            46 => vec!["ECHO", value],
            47..63 => self.on_a_hash(value, integer),
            63..79 => self.on_a_set(integer),
            79..95 => self.on_a_list(integer),
            95..111 => self.on_a_sorted_set(),
            111 => vec!["SELECT", self.pick(&["0", "16", "-1", "x"])],
            112..124 => self.on_bits(key, other, integer),
            124..129 => self.on_a_sketch(value),
            129..141 => self.on_places(),
            141..151 => self.on_an_order(key, other),
            151..155 => self.on_a_dump(),
            155..159 => self.on_a_sorted_set(),
            159..165 => self.on_names(),
            165..167 => self.on_all_keys(),
            _ => vec![self.pick(&["FOO", "OBJECT", "client", "CONFIG"]), value],
        };
        // Occasionally remove or add an argument.
        let is_random = ["SPOP", "SRANDMEMBER", "BLPOP", "BRPOP", "BZPOPMIN", "BZPOPMAX"].contains(&args[0]);
        if self.one_in(50) && !is_random && args[0] != "BITCOUNT" {
            args.pop();
        } else if self.one_in(50) && !args[0].starts_with('B') && !args[0].ends_with("RANK") {
            // An additional key must be in the same slot, because ringdove may refuse what a standalone Redis
            // accepts.
            let takes_keys = ["SINTER", "SUNION", "SDIFF", "PFCOUNT", "PFMERGE"]
                .iter()
                .any(|name| args[0].starts_with(name));
            args.push(if takes_keys { other } else { value });
        }
        if args.is_empty() {
            args.push("PING");
        }
        Some(args)
    }
}

/// Whether the reply depends on when the command arrived: compare such replies as numbers, with a
/// tolerance. (DBSIZE counts expired keys until they are reclaimed, which Redis does later.)
pub fn is_timed(command: &[&str]) -> bool {
    ["TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME", "DBSIZE", "EXPIRE", "PEXPIRE"].contains(&command[0])
}

/// Whether the reply lists keys or members for which Redis promises no order.
pub fn is_unordered(command: &[&str]) -> bool {
    [
        "SMEMBERS",
        "SINTER",
        "SUNION",
        "SDIFF",
        "SSCAN",
        "SPOP",
        "SRANDMEMBER",
        "ZRANDMEMBER",
        "ZSCAN",
        "KEYS",
        "SCAN",
    ]
    .contains(&command[0])
}
