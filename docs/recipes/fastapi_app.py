"""Run this beside plans.py: python3 -m uvicorn fastapi_app:app --port 3000"""
from fastapi import Depends, FastAPI
from tokenring import AsyncClient
from tokenring.fastapi import Limiter

from plans import check_for

limiter = Limiter(AsyncClient(["http://127.0.0.1:8080"]))
app = FastAPI(dependencies=[Depends(limiter.limit(choose=lambda request: check_for(request.headers.get("X-Api-Key", ""))))])
limiter.init_app(app)
app.get("/")(lambda: "Hello")
app.get("/export", dependencies=[Depends(limiter.limit("default", cost=5))])(lambda: "Exported")  # a second limit, by address
