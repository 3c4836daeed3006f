"""Changes the shop's database, and then prints its products: manage.py fill|sale|remove|add"""

import json
import random
import sys
from decimal import Decimal

import django
from django.core.management import call_command

django.setup()

from oscar.apps.catalogue.categories import create_from_breadcrumbs  # noqa: E402
from oscar.core.loading import get_model  # noqa: E402

Product, Stock = get_model("catalogue", "Product"), get_model("partner", "StockRecord")
WOODS, THINGS = "Oak Ash Elm Pine Teak Birch Maple Cedar Walnut Beech".split(), "desk chair shelf stool bench".split()


def stock(product, number):
    partner, _ = get_model("partner", "Partner").objects.get_or_create(name="Workshop")
    price = Decimal(1250 + 733 * number) / 100
    Stock.objects.create(product=product, partner=partner, partner_sku=f"S{product.pk}", price=price, num_in_stock=9)


def add(numbers):
    kind, _ = get_model("catalogue", "ProductClass").objects.get_or_create(name="Furniture")
    for number in numbers:
        thing = THINGS[number % 5]
        barcode = f"{'50' if number % 3 else '00'}{71923722800 + number}"
        title, has_variants = f"{WOODS[number % 10]} {thing} {number}", number % 40 == 7
        product = Product.objects.create(
            title=title, upc=barcode, product_class=kind, description=f"A {thing} of kind {number}.", structure="parent" if has_variants else "standalone"
        )
        product.categories.add(create_from_breadcrumbs(f"Furniture > {thing.title()}"))
        for at, size in enumerate(["small", "large"] if has_variants else []):
            stock(Product.objects.create(parent=product, structure="child", title=f"{title}, {size}", upc=f"{barcode}{at}"), number + at)
        # Some products are announced before they have a price, and show others that have one.
        if number % 50 == 9:
            product.recommended_products.add(*Product.objects.filter(structure="standalone")[:3])
        elif not has_variants:
            stock(product, number)
        for score in range(number % 3):
            product.reviews.create(score=score + 3, title=f"Opinion {score}", body="It serves.", name="A buyer", status=1)


def price_of(product):
    """A parent shows the price of its first variant."""
    offered = Stock.objects.filter(product__parent=product) if product.is_parent else product.stockrecords
    first = offered.order_by("-product__date_created").first()
    return first and float(first.price)


def main(command):
    chance = random.Random(f"{command} {Product.objects.count() if command != 'fill' else 0}")
    if command == "fill":
        call_command("migrate", verbosity=0)
        add(range(200))
    elif command == "add":
        add(range(1000 + Product.objects.count(), 1005 + Product.objects.count()))
    elif command == "sale":
        for record in chance.sample(list(Stock.objects.order_by("pk")), 30):
            record.price = (record.price * Decimal("0.8")).quantize(Decimal("0.01"))
            record.save()
    elif command == "remove":
        for product in chance.sample(list(Product.objects.filter(structure="standalone", pk__gt=5).order_by("pk")), 8):
            product.delete()
    call_command("rebuild_index", interactive=False, verbosity=0)
    rows = [{"path": it.get_absolute_url(), "name": it.title, "price": price_of(it), "barcode": it.upc} for it in Product.objects.order_by("pk")]
    json.dump(rows, sys.stdout)


main(sys.argv[1])
