//! Geospatial commands, with the replies of Redis 7.

use crate::testing::script;

const SICILY: &str = "
    GEOADD g 13.361389 38.115556 Palermo 15.087269 37.502669 Catania => :2
    ";

fn script_in_sicily(rest: &str) {
    script(&format!("{SICILY}{rest}"));
}

#[test]
fn members_have_points() {
    script_in_sicily(
        "
        GEOPOS g Palermo x => *2 *2 $20 13.36138933897018433 $20 38.11555639549629859 *-1
        GEOPOS none a => *1 *-1
        GEOHASH g Catania x Palermo => *3 $11 sqdtr74hyu0 $-1 $11 sqc8b49rny0
        GEODIST g Palermo Catania => $11 166274.1516
        GEODIST g Palermo Catania KM => $8 166.2742
        GEODIST g Palermo Catania mi => $8 103.3182
        GEODIST g Palermo x => $-1
        GEODIST g Palermo Catania yd => -ERR unsupported unit provided. please use M, KM, FT, MI
        GEODIST g Palermo Catania m x => -ERR syntax error
        ZSCORE g Palermo => $16 3479099956230698
        GEOADD g CH 14 38 Palermo 13 37 Agrigento => :2
        GEOADD g NX CH 15 38 Palermo => :0
        GEOADD g XX CH 15 38 Palermo 15 38 x => :1
        GEOADD g NX XX 15 38 Palermo => -ERR syntax error
        GEOADD g GT 15 38 Palermo => -ERR syntax error
        GEOADD g 15 38 Palermo 15 => -ERR syntax error
        GEOADD g 200 1 x => -ERR invalid longitude,latitude pair 200.000000,1.000000
        GEOADD g 1 -86 x => -ERR invalid longitude,latitude pair 1.000000,-86.000000
        GEOADD g 1 x x => -ERR value is not a valid float
        SET k v => +OK
        GEOADD k 1 1 x => -WRONGTYPE Operation against a key holding the wrong kind of value
        GEOPOS k x => -WRONGTYPE Operation against a key holding the wrong kind of value
        ",
    );
}

#[test]
fn points_around_another_one_are_found() {
    script_in_sicily(
        "
        GEOADD g 12.758489 38.788135 edge1 17.241510 38.788135 edge2 => :2
        GEOSEARCH g FROMLONLAT 15 37 BYRADIUS 200 km ASC => *2 $7 Catania $7 Palermo
        GEOSEARCH g FROMLONLAT 15 37 BYBOX 400 400 km DESC => *4 $5 edge1 $5 edge2 $7 Palermo $7 Catania
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 200 km COUNT 1 DESC WITHDIST => *1 *2 $7 Catania $8 166.2742
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 200 km COUNT 1 WITHHASH => *1 *2 $7 Palermo :3479099956230698
        GEOSEARCH g FROMMEMBER x BYRADIUS 200 km => -ERR could not decode requested zset member
        GEOSEARCH g FROMLONLAT 15 37 COUNT 1 ASC => -ERR exactly one of BYRADIUS and BYBOX can be specified for GEOSEARCH
        GEOSEARCH g BYRADIUS 1 km COUNT 1 ASC => -ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for GEOSEARCH
        GEOSEARCH g FROMLONLAT 15 37 BYRADIUS 200 km ANY => -ERR the ANY argument requires COUNT argument
        GEOSEARCH g FROMLONLAT 15 37 BYRADIUS 200 km COUNT 0 => -ERR COUNT must be > 0
        GEOSEARCH g FROMLONLAT 15 37 BYRADIUS -1 km => -ERR radius cannot be negative
        GEOSEARCH g FROMLONLAT 15 37 BYBOX 1 -1 km => -ERR height or width cannot be negative
        GEOSEARCH g FROMLONLAT 15 37 BYBOX 1 x km => -ERR need numeric height
        GEOSEARCH g FROMLONLAT 15 37 BYRADIUS 1 km BYBOX 1 1 km => -ERR syntax error
        GEOSEARCH none FROMMEMBER x BYRADIUS 200 km => *0
        GEORADIUS g 15 37 200 km WITHDIST => *2 *2 $7 Palermo $8 190.4424 *2 $7 Catania $7 56.4413
        GEORADIUS_RO g 15 37 200 km STORE x => -ERR syntax error
        GEORADIUSBYMEMBER g Catania 1 m => *1 $7 Catania
        GEORADIUSBYMEMBER_RO g Catania 200 km COUNT 1 ANY => *1 $7 Palermo
        GEORADIUSBYMEMBER none x x x => *0
        ",
    );
}

#[test]
fn found_points_are_stored() {
    script_in_sicily(
        "
        GEOSEARCHSTORE h g FROMLONLAT 15 37 BYRADIUS 200 km => :2
        GEOSEARCHSTORE {g}to {g}none FROMLONLAT 15 37 BYRADIUS 200 km => :0
        GEOSEARCHSTORE g g FROMLONLAT 15 37 BYRADIUS 100 km => :1
        ZRANGE g 0 -1 WITHSCORES => *2 $7 Catania $16 3479447370796909
        GEORADIUS g 15 37 100 km STORE {g}to => :1
        GEORADIUS g 15 37 100 km STORE {g}to WITHDIST => -ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options
        ZSCORE {g}to Catania => $16 3479447370796909
        GEOSEARCHSTORE {g}to g FROMMEMBER Catania BYRADIUS 1 km STOREDIST => :1
        ZSCORE {g}to Catania => $1 0
        GEORADIUSBYMEMBER g Catania 1 m STOREDIST {g}to => :1
        GEORADIUS {g}none 15 37 100 km STORE {g}to => :0
        EXISTS {g}to => :0
        ",
    );
}
