"""Plots latency against rate with gnuplot."""

import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from harness import note

# A rate, and the median and p99 in milliseconds.
Point = tuple[float, float, float]


def plot_latency(path: Path, title: str, curves: Mapping[str, Sequence[Point]]) -> None:
    """Writes an SVG file with one panel for the median and one for the p99."""
    if not shutil.which("gnuplot"):
        note(f"SKIPPED: {path}, because gnuplot is not installed")
        return
    script = [
        "set terminal svg size 760,320 dynamic background 'white' font 'sans-serif,12'",
        "set logscale xy; set grid; set key top left reverse Left; set colorsequence podo",
        "set xlabel 'Puts per second'; set ylabel 'Milliseconds'",
        "set multiplot layout 1,2",
    ]
    for column, figure in enumerate(["median", "p99"], 1):
        script.append(f"set title '{title}: {figure}'")
        script.append("plot " + ", ".join(f"'-' with linespoints linewidth 2 title '{name}'" for name in curves))
        for points in curves.values():
            script += [*(f"{point[0]} {point[column]}" for point in points), "e"]
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(subprocess.check_output(["gnuplot"], input="\n".join([*script, "unset multiplot"]).encode()))
