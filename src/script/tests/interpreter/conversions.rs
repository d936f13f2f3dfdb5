//! Conversions between Lua and RESP that need the mock host or RESP3.

use crate::harness::{Harness, assert_replies};
use ringdove_core::resp::Proto;

#[test]
fn results_become_resp3() {
    assert_replies(
        Proto::Resp3,
        r"
        return {true, false, {double=2}, {double=-1/0}, {big_number='1\n2'}} => *5|:1|_|,2|,-inf|(1 2|
        redis.setresp(3) return {true, false} => *2|#t|#f|
        return {map={a={set={b=1}}}} => %1|$1|a|~1|$1|b|
        return {verbatim_string={format='md', string='a'}} => =5|md :a|
        return {verbatim_string={format='md'}, 1} => *1|:1|
        return setmetatable({}, {__index=error, __len=error}) => *0|",
    );
}

#[test]
fn replies_become_lua_values() {
    assert_replies(
        Proto::Resp3,
        r"
        return tostring(redis.call('null')) => $5|false|
        redis.setresp(3) return tostring(redis.call('null')) => $3|nil|
        return redis.call('raw', '*4\r\n:-5\r\n*-1\r\n+OK\r\n*1\r\n-NO x\r\n') => *4|:-5|_|+OK|*1|-NO x|
        return redis.call('raw', '%1\r\n$1\r\na\r\n~1\r\n:2\r\n').map.a.set[2] => :1|
        return redis.call('raw', '*4\r\n,1.5\r\n(12\r\n#t\r\n=5\r\ntxt:a\r\n') => *4|,1.5|(12|:1|=5|txt:a|
        return server.pcall('nosuch').err => $13|WRONG command|
        ¶redis.call('nosuch') => -WRONG command script: SHA, on @user_script:2.|
        return {pcall(redis.call, 'nosuch')} => *2|_|$13|WRONG command|
        return (pcall(redis.call, 'raw', '*999999999999\r\n')) => _|
        return {redis.acl_check_cmd('echo'), redis.acl_check_cmd('null')} => *2|:1|_|
        redis.acl_check_cmd('nosuch') => -ERR Invalid command script: SHA, on @user_script:1.|
        error({err='A\r\n+b'}) => -A  +b script: SHA, on @user_script:1.|
        return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM} => *2|$5|8.4.0|:525312|",
    );
}

#[test]
fn any_number_of_arguments_reaches_the_host() {
    let mut harness = Harness::new();
    for count in (0..20).chain([7000]) {
        for last in ["'x'", "7", "0.5"] {
            let body = format!(
                "local t = {{}} for i = 1, {count} do t[i] = 'a' .. i end t[#t + 1] = {last} return redis.call('echo', unpack(t)) == table.concat(t, ' ')"
            );
            assert_eq!(harness.eval(&body), ":1|", "{body}");
        }
    }
}

#[test]
fn a_cycle_ends_with_an_error_inside_the_reply() {
    let reply = Harness::new().eval("local t = {} t[1] = t return t");
    assert_eq!(reply, "*1|".repeat(1000) + "-ERR reached lua stack limit|");
}
