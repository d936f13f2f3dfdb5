//! Function libraries.

use crate::harness::{Harness, cases, script};
use ringdove_core::script::{CountingStopwatch, FunctionInfo, Library, ScriptFlags};
use ringdove_script::{Invocation, Program, inspect_library};

fn inspect(code: &str) -> Result<Library, String> {
    inspect_library(code.as_bytes(), &CountingStopwatch::shared(100))
}

fn library_with(body: &str) -> Library {
    inspect(&format!("#!lua name=a\nlocal early, kept = redis, {{}} redis.register_function('f', function(keys, args) {body} end)")).unwrap()
}

fn call(harness: &mut Harness, library: &Library) -> String {
    harness.run(Invocation { program: Program::Function { library, name: "f" }, ..script("") })
}

#[test]
fn a_library_reports_its_functions() {
    let code = "#!LUA name=lib\nserver.register_function{function_name='F', description='d', flags={'no-writes'}, callback=function() return 1 end}";
    let library = inspect(code).unwrap();
    assert_eq!(library.name, "lib");
    assert_eq!(
        library.functions,
        [FunctionInfo { name: "F".into(), description: Some(b"d".to_vec()), flags: ScriptFlags::NO_WRITES }]
    );
    assert_eq!(call(&mut Harness::new(), &library), ":1|");
}

#[test]
fn invalid_libraries_get_the_errors_of_redis() {
    for (code, reply) in cases(include_str!("redis_library_errors.txt")) {
        assert_eq!(format!("-{}|", inspect(&code).unwrap_err()), reply, "{code}");
    }
}

#[test]
fn loading_is_bounded() {
    for (code, expected) in cases("
        local s = ('x'):rep(1e8) => bytes of memory
        redis.register_function(('x'):rep(2e6), function() end) => 1 MiB of names
        redis.register_function('a', function() end) redis.register_function('A', function() end) => already exists") {
        let error = inspect(&format!("#!lua name=a\n{code}")).unwrap_err();
        assert!(error.contains(expected), "{code}: {error}");
    }
}

#[test]
fn functions_see_the_globals_of_run_time() {
    let mut harness = Harness::new();
    for (body, expected) in cases(
        "
        return redis.call('echo', keys[1], args[1], tostring(1e15)) => $13|key arg 1e+15|
        error('x') => -ERR user_function:2: x script: f, on @user_function:2.|
        return KEYS => nonexistent global variable 'KEYS'
        return loadstring('return _G.ARGV')() => nonexistent global variable 'ARGV'
        early.call('echo') => nonexistent global variable 'call'
        early.register_function('g', error) => can only be called on FUNCTION LOAD command
        getmetatable(early).__index = nil => Attempt to modify a readonly table
        x = 1 => Attempt to modify a readonly table",
    ) {
        let reply = call(&mut harness, &library_with(&body));
        assert!(reply.contains(expected), "{body}: {reply}");
    }
}

#[test]
fn variables_of_a_library_last_until_they_fill_the_memory() {
    let mut harness = Harness::new();
    harness.interpreter.set_memory_limit(6 << 20);
    let library = library_with("kept[#kept + 1] = tostring(#kept):rep(2e6) return #kept");
    assert_eq!(call(&mut harness, &library), ":1|");
    assert_eq!(call(&mut harness, &library), ":2|");
    assert!(call(&mut harness, &library).contains("bytes of memory"));
    assert_eq!(call(&mut harness, &library), ":1|");
}
