"""A quantity that SQLAlchemy reads, increases and saves."""

from sqlalchemy_shop import Cart, Session, serve


# begin weak
def add_item(cart_id):
    with Session() as session:
        cart = session.get(Cart, cart_id)  # calls: SELECT carts
        cart.quantity += 1
        session.commit()  # calls: UPDATE carts, COMMIT


# end weak

serve(add_item)
