"""The web demo of ``faceloom app``, which animates an uploaded portrait with an uploaded video.

Start with ``page.py``, whose events ``studio.py`` handles. ``work.py`` decodes the uploads in the child processes of
``upload_process.py``, and ``gate.py`` closes the routes of Gradio that the page does not need.
"""
