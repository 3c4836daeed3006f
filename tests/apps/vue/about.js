export default {
  template: `
    <article>
      <h1>About us</h1>
      <svg width="60" height="20"><title>Logo</title><circle cx="10" cy="10" r="9" /></svg>
      <p>This route is loaded on demand. <a href="#hours">Opening hours</a></p>
      <p id="hours">Monday to Friday<br>nine to five</p>
    </article>`,
};
