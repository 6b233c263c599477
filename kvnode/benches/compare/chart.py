"""Draws docs/performance.svg: the rate and the p99 latency of each store under a few loads.

All bars of a panel share one scale, so that loads can be compared as well as stores.
"""

from collections.abc import Callable
from dataclasses import dataclass

# The measurements by load, store and name.
Results = dict[str, dict[str, dict[str, float]]]

# Okabe and Ito's colours, which people with any common colour blindness tell apart.
COLOURS = {"sled": "#0072b2", "fjall": "#56b4e9", "etcd": "#e69f00", "Redis": "#999999"}
STORE_LABELS = {"sled": "kvstore, sled", "fjall": "kvstore, fjall"}
WIDTH = 750
MARGIN = 16
ROW_HEIGHT = 18
LONGEST_BAR = 240


@dataclass(frozen=True)
class Panel:
    measurement: str
    title: str
    left: int


PANELS = [Panel("rate", "Requests per second (more is better)", 130), Panel("p99", "p99 in ms (less is better)", 450)]


def text(x: int, y: int, content: str, weight: str = "normal") -> str:
    return f'<text x="{x}" y="{y}" font-weight="{weight}">{content}</text>'


def bar_length(value: float, panel: Panel, results: Results) -> int:
    largest = max(measured[panel.measurement] for stores in results.values() for measured in stores.values())
    return max(1, round(value / largest * LONGEST_BAR))


def draw(results: Results, format_number: Callable[[float], str]) -> str:
    y = MARGIN + ROW_HEIGHT
    marks = [text(panel.left, y, panel.title, "bold") for panel in PANELS]

    for load, stores in results.items():
        y += ROW_HEIGHT * 3 // 2
        marks.append(text(MARGIN, y, load, "bold"))
        for store, measured in stores.items():
            y += ROW_HEIGHT
            marks.append(text(MARGIN, y, STORE_LABELS.get(store, store)))
            for panel in PANELS:
                value = measured[panel.measurement]
                length = bar_length(value, panel, results)
                size = f'width="{length}" height="14"'
                marks.append(f'<rect x="{panel.left}" y="{y - 12}" {size} fill="{COLOURS[store]}"/>')
                marks.append(text(panel.left + length + 5, y, format_number(value)))

    box = f"0 0 {WIDTH} {y + MARGIN}"
    start = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="{box}" font-family="sans-serif" font-size="13">'
    return "\n".join([start, '<rect width="100%" height="100%" rx="6" fill="white"/>', *marks, "</svg>\n"])
