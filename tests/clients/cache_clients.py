"""Django's cache backend and redis-py's pipelines against one database, with default settings."""

import sys

import redis
from django.conf import settings
from django.core.cache import cache

URL = f"redis://127.0.0.1:{sys.argv[1]}/{sys.argv[2]}"


def django_cache():
    backend = "django.core.cache.backends.redis.RedisCache"
    settings.configure(CACHES={"default": {"BACKEND": backend, "LOCATION": URL}})
    pages = {f"page:{index}": {"title": index} for index in range(100)}
    assert cache.set_many(pages, timeout=500) == []
    assert cache.get_many([*pages, "absent"]) == pages
    assert 0 < redis.from_url(URL).ttl(cache.make_key("page:7")) <= 500
    assert cache.add("count", 1) and not cache.add("count", 2)
    assert cache.incr("count", 4) == 5
    assert cache.touch("count", None)
    assert cache.get_or_set("lazy", "value") == "value"
    cache.delete_many(list(pages)[1:])
    assert list(cache.get_many(pages)) == ["page:0"]
    cache.clear()
    assert not cache.has_key("count")


def default_pipeline():
    client, keys = redis.from_url(URL), [f"key:{index}" for index in range(50)]
    pipe = client.pipeline()
    for index, key in enumerate(keys):
        pipe.set(key, index).incr(key)
    *replies, values, pong, deleted = pipe.mget(keys).ping().delete(*keys, "absent").execute()
    assert replies[1::2] == [int(value) for value in values] == list(range(1, 51))
    assert (pong, deleted) == (True, 50)
    assert client.wait(1, 0) >= 1


django_cache()
default_pipeline()
