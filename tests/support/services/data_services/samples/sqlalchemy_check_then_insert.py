"""A name that SQLAlchemy looks up before inserting it, without a constraint."""

from serving import AlreadyDoneError
from sqlalchemy import String, select
from sqlalchemy.orm import Mapped, mapped_column
from sqlalchemy_shop import Base, Session, serve


# begin weak
class Member(Base):
    __tablename__ = "members"
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str] = mapped_column(String(64))


def add_member(name):
    with Session() as session:
        if session.scalar(select(Member).filter_by(name=name)):  # calls: SELECT members
            raise AlreadyDoneError
        session.add(Member(name=name))
        session.commit()  # calls: INSERT members, COMMIT


# end weak

serve(add_member)
