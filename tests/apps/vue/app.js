// A view that fetches its data, and shows an <article> once it has them.
const view = (path, template) => ({
  setup() {
    const route = VueRouter.useRoute();
    const data = Vue.ref(null);
    Vue.watchEffect(async () => {
      data.value = await (await fetch(`/api/${path(route.params)}`)).json();
    });
    return { data };
  },
  template: `<article v-if="data">${template}</article><p v-else>Loading</p>`,
});

const Home = view(
  () => "products",
  `<h1>Catalog</h1>
   <ul><li v-for="product in data"><router-link :to="'/products/' + product.id">{{ product.name }}</router-link></li></ul>`,
);

const Product = {
  template: `
    <nav>
      <router-link :to="'/products/' + $route.params.id">Details</router-link> |
      <router-link :to="'/products/' + $route.params.id + '/reviews'">Reviews</router-link>
    </nav>
    <router-view />`,
};

const Details = view(
  ({ id }) => `products/${id}`,
  `<h1>{{ data.name }}</h1>
   <p v-show="data.stock === 0">Sold out</p>
   <table><tr><th>Price</th><td>{{ data.price }} €</td></tr><tr><th>Stock</th><td>{{ data.stock }}</td></tr></table>`,
);

const Reviews = view(
  ({ id }) => `products/${id}/reviews`,
  `<h1>Reviews</h1>
   <blockquote v-for="review in data"><p>{{ review.text }}</p><cite>{{ review.author }}</cite></blockquote>`,
);

const router = VueRouter.createRouter({
  history: VueRouter.createWebHistory(),
  routes: [
    { path: "/", component: Home },
    { path: "/about", component: () => import("/about.js") },
    {
      path: "/products/:id",
      component: Product,
      children: [
        { path: "", component: Details },
        { path: "reviews", component: Reviews },
      ],
    },
  ],
});

Vue.createApp({
  template: `
    <nav><router-link to="/">Outfitter</router-link> | <router-link to="/about">About</router-link></nav>
    <main><router-view /></main>`,
})
  .use(router)
  .mount("#app");
