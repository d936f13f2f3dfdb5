#!/usr/bin/env python3
"""Measures for how long a failure pauses the clients of the surviving nodes, in ringdove and in Valkey.

Sixteen clients increment random keys, one command at a time. Each knows one surviving node, follows redirections, and
repeats a failed command after 10 ms. The pause is the longest time that one increment takes.
"""
import argparse, contextlib, itertools, json, os, random, signal, socket, statistics, subprocess, tempfile, threading, time, urllib.request

CLIENTS, KEYS, BUCKET_S = 16, 2_000, 0.05


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", default="target/release/ringdove", help="the ringdove program")
    parser.add_argument("--valkey", help="a valkey-server to compare with; it gets three primaries and three replicas")
    parser.add_argument("--timeouts", default="1500,500,250", help="failure timeouts in milliseconds")
    parser.add_argument("--faults", default="kill", help="any of kill, kill-leader, stop, stop-leader, restart and pause")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--replicas", type=int, default=2)
    parser.add_argument("--megabytes", type=int, default=0, help="further data on each ringdove node, in values of 2 kB")
    parser.add_argument("--directories", action="store_true", help="give the ringdove nodes data directories")
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--plot", metavar="FILE", help="draw the request rate around the kill with the median pause")
    return parser.parse_args()


PORTS = itertools.cycle(random.sample(range(20_000, 32_000), 12_000))


def free_port():
    """A port that is free for TCP and UDP, that the system does not hand out by itself, and that no recent call has returned."""
    for port in PORTS:
        with contextlib.suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            return port


def wait_for(condition, seconds=120, period=0.02):
    deadline = time.monotonic() + seconds
    while True:
        with contextlib.suppress(OSError):
            if condition():
                return
        assert time.monotonic() < deadline, "the cluster has not settled"
        time.sleep(period)


class Connection:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.input = self.socket.makefile("rb")

    def send(self, *commands):
        words = lambda command: (word if isinstance(word, bytes) else str(word).encode() for word in command)
        frames = (b"*%d\r\n" % len(it) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words(it)) for it in commands)
        self.socket.sendall(b"".join(frames))
        return [self.reply() for _ in commands][-1]

    def reply(self):
        line = self.input.readline()
        if not line:
            raise ConnectionError("the server has closed the connection")
        return (self.input.read(int(line[1:]) + 2) if line.startswith(b"$") else line).decode().strip()


class Cluster(contextlib.ExitStack):
    def launch(self, command):
        process = subprocess.Popen([str(word) for word in command], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.callback(lambda: (process.kill(), process.wait()))
        return process


class Ringdove(Cluster):
    def start(self, arguments, timeout_ms):
        directory = self.enter_context(tempfile.TemporaryDirectory())
        self.ports, self.admins, links = ([free_port() for _ in range(arguments.nodes)] for _ in range(3))
        self.commands = [
            [arguments.program, "node", "--quic", f"127.0.0.1:{link}", "--resp", f"127.0.0.1:{port}", "--admin", f"127.0.0.1:{admin}"]
            + ["--replicas", arguments.replicas, "--failure-timeout", f"{timeout_ms}ms"]
            + [word for seed in links for word in ("--seed", f"127.0.0.1:{seed}")]
            + (["--data", f"{directory}/{port}"] if arguments.directories else ["--in-memory"])
            for port, admin, link in zip(self.ports, self.admins, links)
        ]
        self.processes = [self.launch(command) for command in self.commands]
        is_formed = lambda: self.is_whole(0) and all(self.status(at)["table_version"] for at in range(arguments.nodes))
        wait_for(is_formed, period=arguments.nodes / 100)
        connection, value = Connection(self.ports[0]), os.urandom(2_000)
        for batch in range(arguments.megabytes * arguments.nodes // arguments.replicas):
            assert connection.send(*(("SET", f"data:{batch}:{number}", value) for number in range(500))) == "+OK"
        # The nodes of a large cluster are short of processor time while it forms, and leave failures to gossip for a while.
        time.sleep(20 if arguments.nodes > 16 else 2)
        wait_for(lambda: self.is_whole(0))

    def status(self, at):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        return json.load(opener.open(f"http://127.0.0.1:{self.admins[at]}/v1/cluster", timeout=5))

    def is_whole(self, at):
        status = self.status(at)
        is_up = [member["status"] for member in status["members"]] == ["up"] * len(self.ports)
        return is_up and status["under_replicated_partitions"] == 0

    def victim(self, is_leader):
        statuses = [self.status(at) for at in range(len(self.ports))]
        return random.choice([at for at, status in enumerate(statuses) if (status["node"] == status["leader"]) == is_leader])


class Valkey(Cluster):
    def start(self, arguments, timeout_ms):
        directory = self.enter_context(tempfile.TemporaryDirectory())
        self.ports = [free_port() for _ in range(6)]
        self.processes = [
            self.launch(
                [arguments.valkey, "--port", port, "--bind", "127.0.0.1", "--dir", directory, "--save", "", "--cluster-enabled", "yes"]
                + ["--cluster-port", free_port(), "--cluster-config-file", f"{port}.conf", "--dbfilename", f"{port}.rdb"]
                + ["--cluster-node-timeout", timeout_ms, "--repl-diskless-sync-delay", 0]
            )
            for port in self.ports
        ]
        says = lambda command, text: [text in Connection(port).send(command) for port in self.ports]
        wait_for(lambda: all(says(["PING"], "PONG")))
        program = os.path.join(os.path.dirname(arguments.valkey), "valkey-cli")
        addresses = [f"127.0.0.1:{port}" for port in self.ports]
        subprocess.run([program, "--cluster", "create", *addresses, "--cluster-replicas", "1", "--cluster-yes"], check=True, capture_output=True)
        wait_for(lambda: all(says(["CLUSTER", "INFO"], "cluster_state:ok")) and sum(says(["INFO"], "master_link_status:up")) == 3)
        time.sleep(2)

    def victim(self, is_leader):
        return next(at for at, port in enumerate(self.ports) if "role:master" in Connection(port).send(["INFO"]))


def keep_incrementing(entry, requests, is_done):
    """Appends the start and the end of each increment to `requests`."""
    connections, owners = {}, {}
    while not is_done.is_set():
        key, began = f"counter:{random.randrange(KEYS)}", time.monotonic()
        while not is_done.is_set():
            port = owners.get(key, entry)
            try:
                connections[port] = connections.get(port) or Connection(port)
                reply = connections[port].send(["INCR", key])
            except OSError:
                connections[port], reply = None, "-"
            if reply.startswith(":"):
                break
            owners[key] = int(reply.rpartition(":")[2]) if reply.startswith("-MOVED") else entry
            time.sleep(0 if reply.startswith("-MOVED") else 0.01)
        requests.append((began, time.monotonic()))
        time.sleep(0.005)


def measure(system, arguments, timeout_ms, fault):
    """Returns the pause, the times of the replies since the fault, and the time from the end of a `pause` to full replication."""
    with system() as cluster:
        cluster.start(arguments, timeout_ms)
        victim = cluster.victim(fault.endswith("-leader"))
        entry = random.choice([at for at in range(len(cluster.ports)) if at != victim])
        requests, is_done, process, repair_s = [], threading.Event(), cluster.processes[victim], None
        cluster.callback(is_done.set)
        clients = [threading.Thread(target=keep_incrementing, args=(cluster.ports[entry], requests, is_done)) for _ in range(CLIENTS)]
        [client.start() for client in clients]
        time.sleep(2 + random.random())
        failed = time.monotonic()
        process.send_signal(signal.SIGSTOP if fault.startswith(("stop", "pause")) else signal.SIGKILL)
        if fault == "restart":
            process.wait()
            cluster.launch(cluster.commands[victim])
        if fault == "pause":
            time.sleep(3)
            process.send_signal(signal.SIGCONT)
            wait_for(lambda: cluster.is_whole(entry))
            repair_s = time.monotonic() - failed - 3
        time.sleep(max(0, failed + max(3.1, 1.5 * timeout_ms / 1_000 + 1) - time.monotonic()))
        is_done.set()
        [client.join() for client in clients]
        return max(end - max(began, failed) for began, end in requests), [end - failed for _, end in requests], repair_s


def plot(runs, path):
    """Draws one panel for each failure timeout. `runs` maps timeouts to the times of the replies in each system."""
    first_s, last_s, left, width, height = -0.5, 3.0, 60, 660, 130
    x = lambda seconds: round(left + width * (seconds - first_s) / (last_s - first_s), 1)
    text = lambda at_x, at_y, words, more="": f'<text x="{at_x}" y="{at_y}" {more}>{words}</text>'
    parts = ['<rect width="100%" height="100%" fill="white"/>']
    for row, (timeout_ms, systems) in enumerate(runs.items()):
        base = (row + 1) * height - 10
        y = lambda share: round(base - 75 * min(share, 1.25), 1)
        parts.append(f'<path d="M{left} {y(1)}h{width}M{left} {base}h{width}M{x(0)} {base}v-95" stroke="#ccc" fill="none"/>')
        parts += [text(left - 6, y(share) + 4, f"{share:.0%}", 'text-anchor="end"') for share in (0, 1)]
        parts.append(text(left, base - 100, f"Timeout of {timeout_ms} ms", 'font-weight="bold"'))
        for column, ((name, replies), colour) in enumerate(zip(systems.items(), ["#256387", "#c85028"])):
            usual = sum(-1.5 <= at < 0 for at in replies) * BUCKET_S / 1.5
            starts = [first_s + step * BUCKET_S for step in range(round((last_s - first_s) / BUCKET_S))]
            shares = [sum(start <= at < start + BUCKET_S for at in replies) / usual for start in starts]
            points = " ".join(f"{x(start + BUCKET_S / 2)},{y(share)}" for start, share in zip(starts, shares))
            parts.append(f'<polyline points="{points}" stroke="{colour}" stroke-width="2" fill="none"/>')
            parts.append(text(left + width - 130 + 80 * column, base - 100, name, f'fill="{colour}"'))
    parts += [text(x(half / 2), base + 18, f"{half / 2:g} s" if half else "kill", 'text-anchor="middle"') for half in range(7)]
    with open(path, "w") as file:
        size = f'viewBox="0 0 {left + width + 20} {base + 28}"'
        print(f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13">', *parts, "</svg>", sep="\n", file=file)


def main():
    arguments, medians = parse_arguments(), {}
    for timeout_ms in map(int, arguments.timeouts.split(",")):
        cases = [("ringdove", Ringdove, fault) for fault in arguments.faults.split(",")]
        for name, system, fault in cases + [("Valkey", Valkey, "kill")] * bool(arguments.valkey):
            runs = sorted(measure(system, arguments, timeout_ms, fault) for _ in range(arguments.runs))
            pause_s, replies, _ = runs[len(runs) // 2]
            line = f"{name}, {fault}, timeout of {timeout_ms} ms: median {pause_s:.2f} s, from {runs[0][0]:.2f} to {runs[-1][0]:.2f} s"
            if fault == "pause":
                line += f"; replicas complete {statistics.median(run[2] for run in runs):.2f} s after the return"
            print(line, flush=True)
            if fault == "kill":
                medians.setdefault(timeout_ms, {})[name] = replies
    if arguments.plot:
        plot(medians, arguments.plot)


if __name__ == "__main__":
    main()
