"""Checks that etcd3gw, which decodes each HTTP chunk as one response, receives large watch events.

Usage: etcd3gw_watch.py PORT
"""

import queue
import sys
from typing import Any

from etcd3gw.client import Etcd3Client
from etcd3gw.watch import Watcher


def main() -> None:
    client = Etcd3Client(host="127.0.0.1", port=int(sys.argv[1]), api_path="/v3/")
    events: queue.Queue[Any] = queue.Queue()
    watcher = Watcher(client, "large", events.put)
    try:
        for size in (10, 40_000, 1_400_000, 10):
            client.put("large", "x" * size)
            if events.get(timeout=30)["kv"]["value"] != b"x" * size:
                sys.exit(f"the event of {size} bytes has a wrong value")
    except queue.Empty:
        sys.exit(f"the watch stopped at an event of {size} bytes")
    finally:
        watcher.stop()


if __name__ == "__main__":
    main()
