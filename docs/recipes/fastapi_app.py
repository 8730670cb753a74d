"""Run this beside a copy of ../example/plans.py: python3 -m uvicorn fastapi_app:app --port 3000"""
from fastapi import Depends, FastAPI, Header, HTTPException
from tokenring import AsyncClient
from tokenring.fastapi import Limiter

from plans import CUSTOMERS, check_for


def authenticate(x_api_key: str = Header("")) -> None:
    if x_api_key not in CUSTOMERS:
        raise HTTPException(401, "Unknown API key")


limiter = Limiter(AsyncClient(["http://127.0.0.1:8080"], on_failure="deny"))  # without a node, a request could not be billed
by_plan = limiter.limit(
    choose=lambda request: check_for(request.headers.get("X-Api-Key", "")),
    counts=lambda status: status < 500 and status != 429,  # errors and denials are not billed
)
app = FastAPI(dependencies=[Depends(by_plan), Depends(authenticate)])
limiter.init_app(app)
app.get("/hello")(lambda: "Hello")
app.get("/export", dependencies=[Depends(limiter.limit("default", cost=5))])(lambda: "Exported")  # a second limit, by address
