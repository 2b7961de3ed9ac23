#!/usr/bin/env python3
"""Draws the throughput of a pushed layer against the number of nodes, from the output of `rollout_bench.py --json`.

    python3 chaos-tests/bench/rollout_chart.py rollout.json > docs/reference/rollout-throughput.svg
"""

import argparse
import json
import math
from pathlib import Path

WIDTH, HEIGHT = 640, 360
LEFT, RIGHT, TOP, BOTTOM = 64, 616, 20, 308
GRID_STEP = 50


def text(x: float, y: float, content: object, anchor: str = "middle") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{content}</text>'


def chart(series: list[tuple[str, str, dict[int, float]]]) -> str:
    """Each series has a label, the SVG attributes of its line, and the throughput by number of nodes."""
    sizes = sorted(series[0][2])
    top = math.ceil(max(max(rates.values()) for _, _, rates in series) / GRID_STEP) * GRID_STEP

    def x(nodes: int) -> float:
        return LEFT + (RIGHT - LEFT) * nodes / sizes[-1]

    def y(rate: float) -> float:
        return BOTTOM - (BOTTOM - TOP) * rate / top

    parts = [f'<rect width="{WIDTH}" height="{HEIGHT}" fill="white"/>']
    for rate in range(0, top + 1, GRID_STEP):
        parts.append(f'<path d="M{LEFT} {y(rate):.0f}H{RIGHT}" stroke="#ddd"/>')
        parts.append(text(LEFT - 8, y(rate) + 5, rate, "end"))
    parts += [text(x(nodes), BOTTOM + 20, nodes) for nodes in sizes]
    parts.append(text((LEFT + RIGHT) / 2, HEIGHT - 10, "Nodes"))
    parts.append(f'<g transform="rotate(-90)">{text(-(TOP + BOTTOM) / 2, 20, "Total throughput (MB/s)")}</g>')
    for row, (label, style, rates) in enumerate(series):
        points = " ".join(f"{x(nodes):.0f},{y(rates[nodes]):.0f}" for nodes in sizes)
        legend = TOP + 16 + 18 * row
        parts.append(f'<polyline points="{points}" fill="none" {style}/>')
        parts += [f'<path d="M{LEFT + 12} {legend}h28" {style}/>', text(LEFT + 48, legend + 5, label, "start")]
    size = f'width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="14">'
    return "\n".join([head, *parts, "</svg>"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("results", type=Path)
    report = json.loads(parser.parse_args().results.read_text())
    rows = [row for row in report["results"] if row["workload"] == "pushed"]
    if not rows:
        parser.error("the results do not include the `pushed` workload")
    first, second = ({row["nodes"]: row["mb_per_second"] for row in rows if row["wave"] == wave} for wave in (1, 2))
    links = {nodes: nodes * report["options"]["cap"] for nodes in first}
    series = [
        ("Sum of the links", 'stroke="#666" stroke-dasharray="5 4"', links),
        ("Second wave", 'stroke="#0072b2" stroke-width="3"', second),
        ("First wave", 'stroke="#d55e00" stroke-width="3"', first),
    ]
    print(chart(series))


if __name__ == "__main__":
    main()
