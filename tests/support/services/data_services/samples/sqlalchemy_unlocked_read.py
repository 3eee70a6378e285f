"""A checkout in SQLAlchemy that reads its cart without a lock."""

from serving import AlreadyDoneError
from sqlalchemy_shop import Cart, Order, Session, serve


# begin weak
def check_out(cart_id):
    with Session() as session:
        cart = session.get(Cart, cart_id)  # calls: SELECT carts
        if cart.state != "open":
            raise AlreadyDoneError
        session.add(Order(cart_id=cart_id))
        cart.state = "ordered"
        session.commit()  # calls: INSERT orders, UPDATE carts, COMMIT


# end weak

serve(check_out)
