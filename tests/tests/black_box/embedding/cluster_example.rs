use redis::TypedCommands;

pub(crate) fn count_visit(url: &str) -> redis::RedisResult<isize> {
    let mut connection = redis::Client::open(url)?.get_connection()?;
    connection.set_ex("session:9", "user:1", 3600)?;
    connection.incr("visits", 1)
}
