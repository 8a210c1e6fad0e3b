"""Users sign up and log in. `user_id` tells a view who sends the request."""

import asyncio
import hashlib
import secrets
from typing import Annotated

from fastapi import APIRouter, Depends, HTTPException
from fastapi.security import HTTPAuthorizationCredentials, HTTPBearer
from pydantic import BaseModel, Field
from sqlalchemy import select
from sqlalchemy.exc import IntegrityError

from .database import sessions
from .models import Login, User

router = APIRouter()


class Credentials(BaseModel):
    name: str = Field(pattern=r"^\w{1,50}$")
    password: str = Field(min_length=8, max_length=200)


@router.post("/users", status_code=201)
async def sign_up(given: Credentials) -> None:
    salt = secrets.token_bytes(16)
    hashed = await hash_password(given.password, salt)
    try:
        async with sessions.begin() as db:
            db.add(User(name=given.name, salt=salt, password_hash=hashed))
    except IntegrityError:
        raise HTTPException(409, "this name is taken") from None


@router.post("/logins", status_code=201)
async def log_in(given: Credentials) -> str:
    token = secrets.token_urlsafe()
    async with sessions.begin() as db:
        user = await db.scalar(select(User).where(User.name == given.name))
        if user is None or not secrets.compare_digest(
            user.password_hash, await hash_password(given.password, user.salt)
        ):
            raise HTTPException(401, "the name or the password is wrong")
        db.add(Login(token_hash=hash_token(token), user_id=user.id))
    return token


async def user_id(
    bearer: Annotated[HTTPAuthorizationCredentials, Depends(HTTPBearer())],
) -> int:
    async with sessions() as db:
        login = await db.get(Login, hash_token(bearer.credentials))
    if login is None:
        raise HTTPException(401, "log in first")
    return login.user_id


async def hash_password(password: str, salt: bytes) -> bytes:
    # In a thread, because the node shares the event loop.
    return await asyncio.to_thread(
        hashlib.scrypt, password.encode(), salt=salt, n=2**14, r=8, p=5
    )


def hash_token(token: str) -> bytes:
    return hashlib.sha256(token.encode()).digest()
