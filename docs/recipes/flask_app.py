"""Run this beside plans.py: python3 -m flask --app flask_app run --port 3000"""
from flask import Flask
from tokenring import Client
from tokenring.flask import Limiter

from plans import check_for

app = Flask(__name__)
Limiter(Client(["http://127.0.0.1:8080"]), app).limit_all(app, choose=lambda request: check_for(request.headers.get("X-Api-Key", "")))
app.get("/")(lambda: "Hello")
