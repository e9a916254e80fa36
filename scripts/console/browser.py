"""What a person sees in the console, in headless Chromium against three real processes. Called by browser.sh. Pictures of the guide
(docs/guides/console) have the names of the screenshots that they are."""

import contextlib
import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from pathlib import Path

from selenium import webdriver
from selenium.common.exceptions import JavascriptException, TimeoutException
from selenium.webdriver.chrome.options import Options
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By
from selenium.webdriver.common.action_chains import ActionChains
from selenium.webdriver.common.keys import Keys

from cluster import Cluster, Writer, text, timed_out, wait
from lib.member import free_port

WIDTH, HEIGHT = 1180, 1000

SCRIPT_KEY = "<script>alert(1)</script>"
SCRIPT_VALUE = "<img src=x onerror=alert(2)><b>bold</b>"

# Kept by the browser before anything of the page runs.
WITNESS = """
window.breaches = [];
document.addEventListener("securitypolicyviolation", (event) => window.breaches.push(`${event.violatedDirective} ${event.blockedURI}`));
"""


class Page:
    def __init__(self, artefacts):
        self.artefacts = Path(artefacts)
        self.profile = tempfile.TemporaryDirectory()
        options = Options()
        options.binary_location = "/usr/bin/chromium"
        for argument in ("--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--force-color-profile=srgb",
                         "--disable-background-networking", f"--window-size={WIDTH},{HEIGHT}", f"--user-data-dir={self.profile.name}"):
            options.add_argument(argument)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        self.driver = webdriver.Chrome(service=Service("/usr/bin/chromedriver"), options=options)
        self.driver.set_script_timeout(20)
        self.cdp("Page.addScriptToEvaluateOnNewDocument", source=WITNESS)

    def cdp(self, command, **parameters):
        return self.driver.execute_cdp_cmd(command, parameters)

    def run(self, script, *arguments):
        return self.driver.execute_script(script, *arguments)

    def all(self, selector):
        return self.driver.find_elements(By.CSS_SELECTOR, selector)

    def text(self, selector):
        return self.run("return document.querySelector(arguments[0])?.textContent ?? ''", selector)

    def nodes(self):
        """Of each member its role and term, as the picture shows them."""
        script = "return [...document.querySelectorAll('.node')].map((node) => [node.dataset.member, node.dataset.role, node.dataset.term])"
        return {name: (role, int(term) if term else None) for name, role, term in self.run(script)}

    def links(self):
        """How the picture shows the link between each two members, the smaller name first. A follower that is a moment behind is well."""
        script = "return [...document.querySelectorAll('.link')].map((link) => [link.dataset.link, link.dataset.state])"
        return {tuple(ends.split(" ")): "ok" if state == "behind" else state for ends, state in self.run(script)}

    def mood(self):
        return self.run("return document.getElementById('headline').dataset.mood")

    def numbers(self, chart):
        """The newest numbers of a chart's lines, with their names."""
        script = """return [...document.querySelectorAll(`#${arguments[0]} .chart-legend button`)]
            .map((row) => [row.querySelector('span').textContent, Number(row.querySelector('b').textContent.replaceAll(',', ''))])"""
        return self.run(script, chart)

    @contextlib.contextmanager
    def another(self, url):
        """A second page beside this one, which goes on."""
        first = self.driver.current_window_handle
        self.driver.switch_to.new_window("tab")
        try:
            self.driver.get(url)
            yield
        finally:
            self.driver.close()
            self.driver.switch_to.window(first)

    def keys(self, *keys):
        # To whatever has the focus by then: an element asked for before may be drawn anew meanwhile.
        ActionChains(self.driver).send_keys(*keys).perform()

    def focus_is_on(self, script):
        return self.run(f"const element = document.activeElement; return Boolean({script})")

    def shot(self, name, selector=None):
        path = self.artefacts / f"{name}.png"
        if selector:
            self.all(selector)[0].screenshot(str(path))
        else:
            self.driver.save_screenshot(str(path))
        print(f"    {path.name}: {path.stat().st_size // 1024} KiB")

    def tall_shot(self, name: str, selector: str | None = None, height: int = 1330) -> None:
        """A screenshot that is higher than the usual window."""
        self.driver.set_window_size(WIDTH, height)
        self.shot(name, selector)
        self.driver.set_window_size(WIDTH, HEIGHT)

    def media(self, **features):
        self.cdp("Emulation.setEmulatedMedia", features=[{"name": name.replace("_", "-"), "value": value} for name, value in features.items()])

    def complaints(self):
        return [entry["message"] for entry in self.driver.get_log("browser") if entry["level"] in ("SEVERE", "WARNING")]

    def close(self):
        self.driver.quit()
        self.profile.cleanup()


def step(words):
    print(f"browser: {words}", flush=True)


def the_cluster_is_shown(page, cluster, leader, asked):
    step("the members, their roles and the log are shown")
    page.driver.get(cluster.client[asked] + "/")
    wait("the leader on the page", lambda: page.nodes().get(leader, ("",))[0] == "leader")
    nodes = page.nodes()
    assert sorted(nodes) == cluster.names, nodes
    assert sorted(role for role, _ in nodes.values()) == ["follower", "follower", "leader"], nodes
    assert page.text("#headline-text") == f"{leader} is the leader in term {nodes[leader][1]}", page.text("#headline-text")
    wait("a link to each follower, and a quiet one between them", lambda: sorted(page.links().values()) == ["ok", "ok", "quiet"])
    wait("cells in every lane", lambda: page.run(
        "return [...document.querySelectorAll('.lane')].map((lane) => lane.querySelectorAll('.cell').length).filter((count) => count > 3).length") == 3)
    wait("charts with lines", lambda: len(page.all(".charts .chart:has(.line)")) == 5)
    assert "was elected leader" in page.text("#events"), "what happened before the page was opened is told too"
    return nodes[leader][1]


def the_positions_move(page, cluster, asked):
    step("positions move while something is written")
    newest = "return Math.max(...[...document.querySelectorAll('.cell')].map((cell) => Number(cell.dataset.index)))"
    before = page.run(newest)
    wait("the log to grow on the page", lambda: page.run(newest) > before + 20)
    committed = """const [heads, ...rows] = document.querySelectorAll('#positions tr');
        const column = [...heads.cells].findIndex((cell) => cell.textContent === 'committed');
        return rows.map((row) => Number(row.cells[column].textContent.replaceAll(',', '')))"""
    before = page.run(committed)
    assert len(before) == 3 and min(before) > 0, before
    wait("what is committed to grow for each member", lambda: all(now > then + 20 for now, then in zip(page.run(committed), before)))
    bars = "return [...document.querySelectorAll('.timeline .commits')].map((bar) => parseInt(bar.textContent))"
    wait("bars of what was committed in the timeline", lambda: max(page.run(bars), default=0) > 5)


def the_throughput_charts_have_data(page):
    step("throughput: each line has a number")
    for chart, lines in (("chart-commits", 1), ("chart-calls", 2), ("chart-groups", 1)):
        rows = wait(f"numbers in {chart}", lambda: (found := page.numbers(chart)) and len(found) == lines and all(value > 0 for _, value in found) and found)
        step("  " + ", ".join(f"{label} {value}" for label, value in rows))


def the_charts_have_axes_and_tooltips(page: Page) -> None:
    step("a chart has labelled axes, a tooltip under the pointer, and a legend that hides lines")
    texts = "return [...document.querySelectorAll(`#chart-calls ${arguments[0]}`)].map((element) => element.textContent)"
    values = page.run(texts, ".value-axis text")
    assert values[0] == "0" and len(values) > 2, values
    times = wait("times on the axis", lambda: page.run(texts, ".time-axis text"))
    assert all(re.fullmatch(r"\d\d:\d\d:\d\d", label) for label in times), times
    chart, tooltip = page.all("#chart-calls svg")[0], page.all("#chart-calls .chart-tooltip")[0]
    page.run("arguments[0].scrollIntoView({block: 'center'})", chart)
    ActionChains(page.driver).move_to_element(chart).perform()
    wait("a tooltip with time and values", lambda: re.fullmatch(r"[\d:]{8} reads [\d.,]+ writes [\d.,]+", " ".join(tooltip.text.split())))
    page.shot("chart-tooltip")
    for lines in (1, 2):
        page.all("#chart-calls .chart-legend button")[0].click()
        assert len(page.all("#chart-calls .line")) == lines
    assert not tooltip.is_displayed(), "the pointer has left the chart"
    page.run("document.activeElement.blur(); scrollTo(0, 0)")


def the_latency_chart_has_data(page):
    step("how long calls take: the chart has numbers for reads and writes")
    shown = lambda: [(label, value) for label, value in page.numbers("chart-latency") if value and value > 0]
    rows = wait("four lines with numbers", lambda: (found := shown()) and len(found) == 4 and found)
    for half, nearly_all in (rows[:2], rows[2:]):
        assert half[1] <= nearly_all[1], rows
    step("  " + ", ".join(f"{label} {value} ms" for label, value in rows))


def a_slow_request(page, cluster, asked):
    step("a slow request is listed with where its time went")
    others = [name for name in cluster.names if name != asked]
    # Nothing can be committed while the others are halted: the put waits for the majority.
    try:
        for name in others:
            cluster.members[name].pause()
        put = threading.Thread(target=cluster.put, args=(asked, "waited/slow", "for a majority"), daemon=True)
        put.start()
        threading.Event().wait(0.4)
    finally:
        for name in others:
            cluster.members[name].resume()
    put.join(20)
    page.run("location.hash = 'requests'")
    rows = lambda: [row.text for row in page.all('#slow tr[data-slow="etcdserverpb.KV/Put"]') if "waited/slow" in row.text]
    row = wait("the slow put", rows)[0]
    assert "majority" in row or "had no leader" in row, row
    assert page.all("#slow svg.parts rect"), "its parts as a bar"
    assert "since this member started" in page.text("#slow"), page.text("#slow")
    step("  " + " | ".join(row.split("\n")))
    page.shot("slow", "#view-requests")
    page.run("location.hash = 'cluster'")
    wait("all to be well again", lambda: page.mood() == "well")


def the_leader_dies(page, cluster, leader, term):
    step(f"the leader dies: {leader} is killed")
    began = time.monotonic()
    cluster.members[leader].kill()
    newer = wait("a new leader on the page", lambda: next(
        ((name, at) for name, (role, at) in page.nodes().items() if role == "leader" and at > term), None))
    took = time.monotonic() - began
    wait("the dead one shown as such", lambda: page.nodes()[leader][0] == "gone")
    step(f"  the page showed {newer[0]} as leader of term {newer[1]} after {took:.2f} s")
    assert page.text("#headline-text") == f"{newer[0]} is the leader in term {newer[1]}"
    assert leader in page.text("#headline-more"), page.text("#headline-more")
    wait("the election in the list", lambda: page.all(f'#events li[data-kind="leader"][data-term="{newer[1]}"]'))
    wait("the term in the timeline", lambda: page.all(f'[data-term-line="{newer[1]}"]'))
    wait("a cut link", lambda: page.all('.link[data-state="cut"]'))
    return newer


def the_dead_one_comes_back(page, cluster, name):
    step(f"{name} is started again")
    cluster.members[name].spawn()
    wait("it to follow on the page", lambda: page.nodes()[name][0] == "follower")
    wait("all to be well", lambda: page.mood() == "well")


def keys_and_their_history(page, cluster, asked):
    step("a key's history, its lease, and a key that looks like markup; by keyboard alone")
    lease = cluster.post(asked, "lease/grant", TTL="600")["ID"]
    for number in range(3):
        cluster.put(asked, "console/history", f"value {number}", lease if number == 2 else 0)
    cluster.put(asked, SCRIPT_KEY, SCRIPT_VALUE)
    page.run("document.activeElement.blur()")
    page.all("body")[0].send_keys("/")
    assert page.focus_is_on("element.id === 'finder-prefix'"), "/ leads to the finder"
    page.keys("console/", Keys.ENTER)
    wait("the key in the list", lambda: [row.text for row in page.all("#keys-list button.row")] == ["console/history"])
    page.keys(Keys.TAB, Keys.TAB, Keys.TAB)
    for _ in range(4):
        if page.focus_is_on("element.matches('#keys-list button.row')"):
            break
        page.keys(Keys.TAB)
    assert page.focus_is_on("element.matches('#keys-list button.row')"), "the key can be reached by Tab"
    page.keys(Keys.ENTER)
    values = lambda: [value.get_attribute("textContent") for value in page.all(".history .value")]
    wait("its history", lambda: values() == ["value 2", "value 1", "value 0"])
    assert "Created at revision" in page.text(".history"), page.text(".history")
    assert f"{int(lease):x}" in page.text("#key-details"), "the lease that holds it"
    a_diff_and_its_undo_command(page, cluster, asked)
    a_deleted_key(page, cluster, asked)
    scripts = page.run("return document.scripts.length")
    page.run("document.getElementById('finder-prefix').value = arguments[0]", SCRIPT_KEY)
    page.all("#finder-prefix")[0].send_keys(Keys.ENTER)
    wait("the key that looks like markup", lambda: [row.text for row in page.all("#keys-list button.row")] == [SCRIPT_KEY])
    page.all("#keys-list button.row")[0].click()
    wait("its value as text", lambda: values() == [SCRIPT_VALUE])
    assert page.run("return document.scripts.length") == scripts and not page.all("#view-keys img, #view-keys b")


def choose_key(page: Page, key: str) -> None:
    page.run("document.getElementById('finder-prefix').value = arguments[0]", key)
    page.all("#finder-prefix")[0].send_keys(Keys.ENTER)
    wait("the key in the list", lambda: [row.get_attribute("textContent") for row in page.all("#keys-list button.row")] == [key])
    page.all("#keys-list button.row")[0].click()
    wait("its history", lambda: page.text("#key-details > .mono") == key and page.all(".history .undo"))


def run_in_shell(cluster: Cluster, member: str, command: str) -> None:
    """Runs a command as the user would paste it, with the program under test as `almadia`."""
    script = f'almadia() {{ "$PROGRAM" --endpoints "$URL" --timeout 20s "$@"; }}; set -e; {command.replace(" undo ", " undo --yes ", 1)}'
    environment = {**os.environ, "PROGRAM": cluster.program, "URL": cluster.client[member]}
    subprocess.run(["bash", "-c", script], env=environment, cwd=cluster.directory, check=True, stdout=subprocess.DEVNULL, timeout=30)


def a_diff_and_its_undo_command(page: Page, cluster: Cluster, asked: str) -> None:
    step("a change has a time, an author, a diff and an undo command that works in a shell")
    settings = {"image": "shop:1.4", "replicas": 3, "region": "eu-west", "timeout": "30s", "retries": 5, "debug": False}
    before, after = (json.dumps({**settings, "replicas": replicas}, separators=(",", ":")) for replicas in (3, 0))
    for key in ["-it's $HOME `id` *", "bell\u200b!", "/app/config"]:
        for value in (before, after):
            cluster.put(asked, key, value)
        choose_key(page, key)
        assert page.text(".diff .removed") == '-   "replicas":3,' and page.text(".diff .added") == '+   "replicas":0,', page.text(".diff")
        provenance = page.text(".history .provenance")
        assert re.fullmatch(r"\d{4}-\d\d-\d\dT[\d:]{8}Z · anonymous from 127\.0\.0\.1:\d+", provenance), provenance
        page.all(".history .undo summary")[0].click()
        undo_change, undo_creation = (command.get_attribute("textContent") for command in page.all(".history .command"))
        run_in_shell(cluster, asked, undo_change)
        assert cluster.post(asked, "kv/range", key=text(key))["kvs"][0]["value"] == text(before), undo_change
        run_in_shell(cluster, asked, undo_creation)
        assert "kvs" not in cluster.post(asked, "kv/range", key=text(key)), undo_creation
        del cluster.acknowledged_keys[text(key)]
    page.tall_shot("keys", "#view-keys .pair")


def usage(page: Page, cluster: Cluster, asked: str) -> None:
    step("usage: sizes by prefix, activity and quotas, with key names as text")
    for quota in (["/tree/", "--keys", "90", "--bytes", "1MiB"], ["<b>/", "--priority", "low", "--writes-per-second", "50"]):
        line = [cluster.program, "quota", "set", *quota, "--endpoints", cluster.client[asked]]
        subprocess.run(line, check=True, stdout=subprocess.DEVNULL, timeout=20)
    cluster.put(asked, "<b>/key", "value")
    other = next(name for name in cluster.names if name != asked)
    writer = Writer(cluster, other)
    try:
        page.run("location.hash = 'usage'")
        wait("sizes", lambda: {"boats/", "<b>/"} <= {row[0] for row in rows(page, "du")})
        wait("the busy prefix first", lambda: rows(page, "top")[0][0] == "boats/")
        assert other in rows(page, "top")[0][-1], "the clients of another member are shown"
        wait("both quotas, the fuller one first", lambda: [row[0] for row in rows(page, "quotas")] == ["/tree/", "<b>/"])
        assert page.text("#quotas td.error") == "77 of 90", rows(page, "quotas")
        assert not page.all("#view-usage b")
        page.tall_shot("usage", "#view-usage")
        page.run("document.querySelector('#top [data-key=clients]').click()")
        assert "127.0.0.1" in rows(page, "top")[0][0], rows(page, "top")
    finally:
        writer.stop()
    page.all("#du-prefix")[0].send_keys("/tree/", Keys.ENTER)
    wait("the folders of a prefix", lambda: rows(page, "du")[0][:2] == ["/tree/a/", "75"])
    page.all("#du button.row")[0].click()
    wait("the total of one folder", lambda: rows(page, "du")[-1][:2] == ["total", "75"])


def stored_object(kind: str, name: str, value: str) -> str:
    """A ConfigMap or a Secret in the API server's protobuf encoding. Every field must be shorter than 128 bytes."""
    field = lambda number, content: chr(number << 3 | 2) + chr(len(content)) + content
    body = field(1, field(1, name) + field(3, "shop")) + field(2, field(1, "mode") + field(2, value))
    return "k8s\0" + field(1, field(1, "v1") + field(2, kind)) + field(2, body)


def kubernetes_objects(page: Page, cluster: Cluster, asked: str) -> None:
    step("a deleted Kubernetes object is found after a compaction, as YAML with diffs, and its command restores it")
    key, secret = "/registry/configmaps/shop/web", "/registry/secrets/shop/db"
    cluster.put(asked, "/registry/namespaces/shop", json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}))
    for number in range(12):
        cluster.put(asked, key, stored_object("ConfigMap", "web", f"<b>{number}"))
    cluster.post(asked, "kv/deleterange", key=text(key))
    for value in ("planted-1", "planted-2"):
        revision = cluster.put(asked, secret, stored_object("Secret", "db", value))["header"]["revision"]
    cluster.post(asked, "kv/compaction", revision=revision)
    page.run("location.hash = 'keys'")
    wait("the latest change", lambda: rows(page, "changes")[0][:2] == [secret, "version 2"])
    choose_key(page, secret)
    assert "hidden, changed" in page.text(".diff .added"), page.text(".history")
    assert not any(form in page.text("body") for form in ("plante", text("plante"), b"plante".hex()))
    page.run("document.querySelector('#changes [data-key=deletions]').click()")
    wait("the deletion", lambda: rows(page, "changes")[0][:2] == [key, "deleted"])
    page.run("document.querySelector('#changes button.row').click()")
    wait("a page of its history", lambda: page.text("#key-details > .mono") == key and page.all(".history .end button"))
    assert "mode:" in page.text(".diff .removed") and "<b>11" in page.text(".diff .added"), page.text(".history")
    page.run("document.querySelector('.history .undo').open = true")
    page.shot("kubernetes")
    page.shot("changes", "#changes-card")
    page.run("document.querySelector('.history .end button').click()")
    wait("its creation", lambda: "Created at" in page.text(".history .end"))
    assert len(page.all(".history li[data-revision]")) == 13 and not page.all("#view-keys b"), page.text(".history")
    command = page.text(".history .command")
    assert command.startswith("almadia kube undo configmap/web -n shop --to-revision"), command
    run_in_shell(cluster, asked, command)
    assert cluster.post(asked, "kv/range", key=text(key))["kvs"][0]["value"] == text(stored_object("ConfigMap", "web", "<b>11"))


def the_past(page: Page, cluster: Cluster, asked: str) -> None:
    step("a new page shows the earlier writes of other members, and the last backup")
    run_in_shell(cluster, asked, "almadia backup create backups")
    with page.another(cluster.client[asked] + "/"):
        wait("the backup", lambda: "The last backup was taken" in page.text("#notes"))
        wait("a line for each member", lambda: [name for name, _ in page.numbers("hour-writes")] == cluster.names)
        lines = page.run("return [...document.querySelectorAll('#hour-writes .line')].map((line) => line.getAttribute('d'))")
        heights = [set(re.findall(r",([\d.]+)", line)) for name, line in zip(cluster.names, lines) if name != asked]
        assert max(map(len, heights)) > 1, lines
        page.shot("hour", "#hour")


def a_wiped_member(page: Page, cluster: Cluster, asked: str) -> None:
    step("a member without its data is shown as such, and the commands of the finding replace it")
    leader = wait("a leader", cluster.leader)
    member = next(member for member in cluster.members if member.name not in (asked, leader))
    member.kill()
    shutil.rmtree(member.data_dir)
    member.spawn()
    page.run("location.hash = 'cluster'; scrollTo(0, 0)")
    wait("the picture to say so", lambda: page.text(f'.node[data-member="{member.name}"] .role') == "no data")
    assert f"{member.name} is unreachable" not in page.text("#headline"), page.text("#headline")
    page.shot("wiped")
    run_in_shell(cluster, asked, wait("the commands", lambda: page.text("#findings [data-kind=empty_data_directory] .command")))
    member.wait()
    wait("all to be well", lambda: len(page.nodes()) == 3 and page.mood() == "well")


def a_deleted_key(page, cluster, asked):
    step("a key that was deleted, put again and deleted: its history has all of it")
    key = "console/deleted"
    for number in range(2):
        cluster.put(asked, key, f"life {number}")
        cluster.post(asked, "kv/deleterange", key=text(key))
    finder = page.all("#finder-prefix")[0]
    finder.clear()
    finder.send_keys(key, Keys.ENTER)
    wait("the key that is gone", lambda: page.text("#keys-list .gone-key").startswith(key))
    page.all("#keys-list .gone-key button")[0].click()
    items = lambda: ["deleted" if item.get_attribute("class") == "deleted" else item.find_element(By.CSS_SELECTOR, ".value").text for item in page.all(".history li[data-revision]")]
    wait("both lives and both deletions", lambda: items() == ["deleted", "life 1", "deleted", "life 0"])
    assert "The key does not exist." in page.text("#key-details"), page.text("#key-details")
    assert "Created at revision" in page.text(".history .end"), page.text(".history")
    page.shot("deleted", "#view-keys .pair")


def cut_from_one(page, cluster, asked):
    step("a member that is cut off from one peer on purpose: that link alone, and the page of that peer knows that it runs")
    # Only the leader hears its followers, so that it can say that one runs: it has to be another than the one that is asked.
    leader = wait("a leader", cluster.leader)
    if leader == asked:
        heir = next(name for name in cluster.names if name != asked)
        cluster.post(asked, "maintenance/transfer-leadership", targetID=cluster.post(heir, "maintenance/status")["header"]["member_id"])
        leader = wait("another leader", lambda: (found := cluster.leader()) != asked and found)
        wait("it on the page", lambda: page.nodes()[leader][0] == "leader" and page.mood() == "well")
    name = next(name for name in cluster.names if name not in (asked, leader))
    between = lambda *ends: tuple(sorted(ends))
    cluster.fault("isolate", name, "--from", asked)
    wait("it to be known as running", lambda: page.nodes()[name][0] == "unheard")
    assert page.links() == {between(asked, name): "cut", between(asked, leader): "ok", between(leader, name): "ok"}, page.links()
    assert f"{leader} can still reach it" in page.text("#headline-more"), page.text("#headline-more")
    with page.another(cluster.client[leader] + "/"):
        wait("the link that was cut on purpose", lambda: page.links().get(between(asked, name)) == "severed")
        assert sorted(page.links().values()) == ["ok", "ok", "severed"], page.links()
        assert sorted(role for role, _ in page.nodes().values()) == ["follower", "follower", "leader"], page.nodes()
        assert f"{name} is isolated from {asked} by fault injection" in page.text("#headline-more"), page.text("#headline-more")
        page.shot("cut")
    cluster.fault("heal", name)
    wait("all to be well", lambda: page.mood() == "well")
    assert sorted(page.links().values()) == ["ok", "ok", "quiet"], page.links()


def isolated_and_healed(page, cluster, asked):
    step("a member that is cut off from all on purpose: its own page says so, the others' timeline once it is back")
    leader = wait("a leader", cluster.leader)
    name = next(name for name in cluster.names if name not in (asked, leader))
    told = lambda kind, words: any(words in item.text for item in page.all(f'#events li[data-kind="{kind}"]'))
    cluster.fault("isolate", name)
    wait("it not to answer on the page", lambda: page.nodes()[name][0] == "gone")
    wait("its link to the leader to be cut", lambda: page.links()[tuple(sorted((leader, name)))] == "cut")
    assert not told("isolated", "all its peers"), "nobody can ask it yet"
    with page.another(cluster.client[name] + "/"):
        wait("its own page to say so", lambda: page.text("#headline-text") == f"{name} is isolated from all its peers by fault injection")
        own = {ends: state for ends, state in page.links().items() if name in ends}
        assert list(own.values()) == ["severed", "severed"], page.links()
        assert [role for other, (role, _) in page.nodes().items() if other != name] == ["unheard", "unheard"], page.nodes()
        wait("it to hear no leader", lambda: "no leader" in page.text(f'.node[data-member="{name}"] .role') or page.nodes()[name][0] == "candidate")
        page.shot("isolated")
    cluster.fault("heal", name)
    for kind, words in (("isolated", f"{name} was isolated from all its peers by fault injection"), ("healed", f"{name} was reconnected to its peers")):
        wait(f"{kind} in the list", lambda: told(kind, words))
    marks = "return [...document.querySelectorAll('.timeline .mark')].map((mark) => mark.firstChild.textContent)"
    wait("both marks in the timeline", lambda: {"✂", "∞"} <= set(page.run(marks)))
    wait("all to be well", lambda: page.mood() == "well")


def the_membership_changes(page, cluster, asked):
    step("a member is added as a learner and removed again: both stand in the timeline, and the picture follows")
    port = free_port()
    added = cluster.post(asked, "cluster/member/add", peerURLs=[f"http://127.0.0.1:{port}"], isLearner=True)["member"]["ID"]
    lines = lambda change: page.text("#events").count(f"{int(added):x} {change}")
    wait("a fourth in the picture", lambda: len(page.nodes()) == 4)
    wait("the change in the list", lambda: lines("was added as a learner"))
    cluster.post(asked, "cluster/member/remove", ID=added)
    wait("three in the picture", lambda: len(page.nodes()) == 3)
    wait("the second change in the list", lambda: lines("was removed"))
    assert lines("") == 2, page.text("#events")
    wait("all to be well", lambda: page.mood() == "well")


def the_keyboard(page):
    step("views by number and by arrow, members by Tab and Enter")
    body = page.all("body")[0]
    page.run("document.activeElement.blur()")
    for number, view in enumerate(["cluster", "keys", "requests", "usage", "learn"], 1):
        body.send_keys(str(number))
        wait(f"view {view}", lambda: page.run("return !document.getElementById('view-' + arguments[0]).hidden", view))
        page.run("document.activeElement.blur()")
    page.run("document.getElementById('tab-learn').focus()")
    page.keys(Keys.ARROW_RIGHT)
    wait("the first view again", lambda: page.focus_is_on("element.id === 'tab-cluster'"))
    wait("members", lambda: page.all(".node"))
    for _ in range(8):
        page.keys(Keys.TAB)
        if page.focus_is_on("element.matches('.node')"):
            break
    assert page.focus_is_on("element.matches('.node')"), "members can be reached by Tab"
    page.keys(Keys.TAB)
    name = page.run("return document.activeElement.dataset.member")
    page.keys(Keys.ENTER)
    wait("the chosen member's details", lambda: name in page.text("#member-details h3"))
    assert page.focus_is_on("element.dataset.member === %s" % json.dumps(name)), "the focus outlives a new picture"
    help_button = page.all("#members-title .help-button")[0]
    help_button.send_keys(Keys.ENTER)
    assert page.all("#help-members")[0].is_displayed() and help_button.get_attribute("aria-expanded") == "true"
    help_button.send_keys(Keys.ENTER)


def watchers(page, cluster, asked):
    step("watchers are listed")
    body = json.dumps({"create_request": {"key": text("boats/"), "range_end": text("boats0")}}).encode()
    watch = urllib.request.urlopen(urllib.request.Request(f"{cluster.client[asked]}/v3/watch", body), timeout=30)
    try:
        page.run("location.hash = 'requests'")
        wait("the watched range", lambda: "boats/ up to boats0" in page.text("#watchers"))
        page.shot("requests")
    finally:
        watch.close()
    page.run("location.hash = 'cluster'")


def light_and_dark(page):
    step("light and dark, and without motion")
    lightness = "return getComputedStyle(document.body).backgroundColor.match(/\\d+/g).slice(0, 3).reduce((sum, part) => sum + Number(part), 0)"
    page.media(prefers_color_scheme="light")
    assert page.run(lightness) > 600
    stroke = "return getComputedStyle(document.querySelector('.chart .line')).stroke"
    light_stroke = page.run(stroke)
    page.media(prefers_color_scheme="dark")
    assert page.run(lightness) < 150
    wait("charts in the new colours", lambda: page.run(stroke) != light_stroke)
    # High enough for the timeline and the charts.
    page.driver.set_window_size(WIDTH, 1330)
    page.run("scrollTo(0, document.body.scrollHeight)")
    page.shot("dark")
    page.driver.set_window_size(WIDTH, HEIGHT)
    page.run("scrollTo(0, 0)")
    page.media(prefers_color_scheme="light")
    running = "return document.getAnimations().length"
    wait("something that moves", lambda: page.run(running) > 0)
    page.media(prefers_reduced_motion="reduce")
    wait("nothing that moves", lambda: page.run(running) == 0)
    page.media(prefers_color_scheme="light")


def on_a_phone(page):
    step("a phone's width: nothing to scroll sideways")
    page.cdp("Emulation.setDeviceMetricsOverride", width=360, height=740, deviceScaleFactor=1, mobile=True)
    for view in ["keys", "requests", "usage", "learn", "cluster"]:
        page.run("location.hash = arguments[0]", view)
        wait(f"view {view}", lambda: page.run("return !document.getElementById('view-' + arguments[0]).hidden", view))
        width = page.run("return Math.max(document.documentElement.scrollWidth, document.body.scrollWidth)")
        assert width <= 360, f"{view} is {width} px wide"
    wait("charts as wide as the phone", lambda: page.run("return document.querySelector('.chart svg').clientWidth") < 360)
    page.run("scrollTo(0, 0)")
    page.shot("phone")
    page.cdp("Emulation.clearDeviceMetricsOverride")


def what_it_costs(page, cluster, asked):
    step("what one who looks costs the member")
    seconds, rounds = 5, 4

    def share():
        before, began = cluster.cpu_seconds(asked), time.monotonic()
        threading.Event().wait(seconds)
        return (cluster.cpu_seconds(asked) - before) / (time.monotonic() - began) * 100

    # In turns, so that what else the machine does falls on both.
    with_page, without = [], []
    for _ in range(rounds):
        with_page.append(share())
        page.driver.get("about:blank")
        without.append(share())
        page.driver.get(cluster.client[asked] + "/")
        wait("the page again", lambda: len(page.nodes()) == 3)
    shown = lambda shares: f"{statistics.median(shares):.2f} % ({min(shares):.2f} to {max(shares):.2f})"
    step(f"  of a core, median of {rounds} times {seconds} s: {shown(with_page)} with the page, {shown(without)} without")
    if statistics.median(with_page) - statistics.median(without) >= 2:
        timed_out("an open page costs 2 % of a core or more")


def sign_in(page, user, password):
    for field, value in (("user", user), ("password", password)):
        box = page.all(f"#sign-in-{field}")[0]
        box.clear()
        box.send_keys(value)
    page.keys(Keys.ENTER)


def rows(page, host):
    return page.run("return [...document.querySelectorAll(`#${arguments[0]} tbody tr`)].map((row) => [...row.cells].map((cell) => cell.textContent))", host)


def listed(page):
    return [row[:2] for row in rows(page, "keys-list")]


def the_resources(page):
    step("each member has health, memory, disk, CPU, uptime, version and alarms")
    whole = lambda row: re.fullmatch(r"\S+ ok [\d.]+ MiB [\d.]+ .iB \d+ % [\d.]+ (s|min) \d+\.\d+\.\d+ none –", " ".join(row))
    wait("three whole rows", lambda: len(list(filter(whole, rows(page, "resources")))) == 3)


def folders(page, cluster, asked):
    step("keys are folders, with a column for the value")
    for key in [f"/tree/a/{number:02}" for number in range(75)] + ["/tree/b/ñ/deep", "/tree/leaf"]:
        cluster.put(asked, key, key[-2:])
    finder = page.all("#finder-prefix")[0]
    finder.clear()
    finder.send_keys("/tree/", Keys.ENTER)
    top = [["/tree/a/", "folder"], ["/tree/b/", "folder"], ["/tree/leaf", "af"]]
    wait("two folders and a key", lambda: listed(page) == top)
    page.shot("folders", "#view-keys .pair")
    page.all("#keys-list .folder button")[0].click()
    wait("a first page", lambda: page.all('[data-key="more"]'))[0].click()
    wait("all keys once", lambda: [value for _, value in listed(page)] == [f"{number:02}" for number in range(75)])
    page.run("document.querySelector('[data-key=up]').click()")
    wait("the folder above", lambda: listed(page) == top)


def the_asked_member_dies(page, cluster, asked):
    step("the page's own member dies: the picture greys, and the page goes on with another, still signed in")
    page.run("const view = document.getElementById('view-cluster');"
             "new MutationObserver(() => { window.greyed ||= getComputedStyle(view).filter !== 'none'; }).observe(view, { attributes: true })")
    cluster.members[asked].kill()
    wait("another member's picture", lambda: page.nodes()[asked][0] == "gone" and page.text("#connection").startswith("live, through"))
    wait("its colours", lambda: not page.all(".stale"))
    assert page.run("return window.greyed"), "the picture never greyed"


def a_user_without_root(page):
    step("a user without the role root lands on the keys that she may read")
    page.all("#sign-out")[0].click()
    wait("the form", lambda: page.run("return document.getElementById('sign-in').open"))
    sign_in(page, "ana", "hers")
    wait("her folders", lambda: listed(page) == [["/tree/", "folder"], ["console/", "folder"]])
    assert not any(tab.is_displayed() for tab in page.all("#tab-cluster, #tab-usage, #changes-card"))
    page.all("#keys-list .folder button")[0].click()
    wait("only her part of it", lambda: listed(page) == [["/tree/b/", "folder"]])


def signing_in(page, cluster, asked):
    step("where permissions count: a form, wrong and right passwords, and the page goes on")
    cluster.post(asked, "auth/user/add", name="ana", password="hers")
    cluster.post(asked, "auth/role/add", name="reader")
    for permission in ({"key": text("/tree/b/"), "range_end": text("/tree/b0")}, {"key": text("console/history")}):
        cluster.post(asked, "auth/role/grant", name="reader", perm=permission)
    cluster.post(asked, "auth/user/grant", user="ana", role="reader")
    cluster.enable_auth(asked, "secret")
    dialog = lambda: page.run("return document.getElementById('sign-in').open")
    wait("to be asked who one is", dialog)
    for password in ("wrong", "secret"):
        sign_in(page, "root", password)
        if password == "wrong":
            wait("the refusal in words", lambda: "authentication failed" in page.text("#sign-in-error"))
    wait("to be let in", lambda: not dialog())
    wait("the stream to go on", lambda: page.run("return document.getElementById('connection').dataset.state") == "live")
    assert page.all("#sign-out")[0].is_displayed()


def the_policy_bites(page):
    step("the policy bites: no text becomes markup, no script comes from elsewhere")
    assert page.run("return window.breaches") == [], page.run("return window.breaches")
    try:
        page.run("document.body.insertAdjacentHTML('beforeend', '<i>x</i>')")
    except JavascriptException as error:
        assert "TrustedHTML" in str(error), error
    else:
        raise AssertionError("text was made markup")
    wait("the breach to be noticed", lambda: page.run("return window.breaches.length") > 0)


def main():
    program, artefacts = sys.argv[1:3]
    began = time.monotonic()
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(program, directory)
        page = None
        try:
            cluster.members.start()
            leader = wait("a leader", cluster.leader)
            asked = next(name for name in cluster.names if name != leader)
            page = Page(artefacts)
            # The page's member serves no client: its charts must show the others' work.
            writer = Writer(cluster, next(name for name in cluster.names if name not in (leader, asked)))
            term = the_cluster_is_shown(page, cluster, leader, asked)
            the_positions_move(page, cluster, asked)
            the_throughput_charts_have_data(page)
            the_latency_chart_has_data(page)
            the_charts_have_axes_and_tooltips(page)
            the_resources(page)
            threading.Event().wait(float(os.environ.get("ALMADIA_CONSOLE_LINGER", "0")))
            page.shot("cluster-light")
            newer = the_leader_dies(page, cluster, leader, term)
            assert newer[0] != leader and newer[0] == wait("the cluster's own word", cluster.leader), f"the page says {newer}"
            wait("the finding", lambda: page.text("#findings li:first-child[data-kind=member_down] p").startswith(leader))
            page.tall_shot("leader-died", height=1130)
            the_dead_one_comes_back(page, cluster, leader)
            cut_from_one(page, cluster, asked)
            isolated_and_healed(page, cluster, asked)
            the_membership_changes(page, cluster, asked)
            light_and_dark(page)
            on_a_phone(page)
            the_keyboard(page)
            watchers(page, cluster, asked)
            a_slow_request(page, cluster, asked)
            writer.stop()
            keys_and_their_history(page, cluster, asked)
            folders(page, cluster, asked)
            usage(page, cluster, asked)
            kubernetes_objects(page, cluster, asked)
            the_past(page, cluster, asked)
            a_wiped_member(page, cluster, asked)
            page.run("location.hash = 'cluster'")
            complaints = page.complaints()
            assert not complaints, complaints
            assert page.run("return window.breaches") == []
            what_it_costs(page, cluster, asked)
            signing_in(page, cluster, asked)
            the_asked_member_dies(page, cluster, asked)
            a_user_without_root(page)
            the_policy_bites(page)
            cluster.audit()
        except BaseException as error:
            # A browser that does not respond must not replace the first error.
            with contextlib.suppress(Exception):
                if page:
                    page.shot("failed")
                    print("\n".join(page.complaints()))
                    print(page.text("#headline"), page.nodes())
            for name in cluster.names:
                log = Path(directory) / f"{name}.log"
                if log.exists():
                    print(f"--- {name}", *log.read_text(errors="replace").splitlines()[-12:], sep="\n")
            if isinstance(error, TimeoutException):
                timed_out(f"the browser timed out: {error.msg}")
            raise
        finally:
            if page:
                page.close()
            cluster.members.close()
    print(f"browser: PASSED in {time.monotonic() - began:.0f} s")


if __name__ == "__main__":
    main()
