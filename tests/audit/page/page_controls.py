"""Open the audit page in a browser, and click on its timelines."""

import base64

import cv2
import numpy as np

from faceloom.audit.page.page import write_page


def opened(visit, dataset):
    write_page(dataset, dataset.with_name("audit.html"))
    visit.open(dataset.with_name("audit.html"))
    return visit.page


def click(page, time_s, line):
    track = page.locator(".track").first
    track.click(position={"x": track.bounding_box()["width"] * time_s / 40, "y": 11 + 22 * line})


def shown_s(page):
    """The time of the frame in the viewer, read from its pixels."""
    jpeg = base64.b64decode(page.locator(".viewer img").get_attribute("src").partition(",")[2])
    return (cv2.imdecode(np.frombuffer(jpeg, np.uint8), cv2.IMREAD_GRAYSCALE).mean() - 20) / 5
