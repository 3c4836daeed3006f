//! Recognises URLs that probably change something on a site when they are requested.

use std::borrow::Cow;

use url::{Position, Url, form_urlencoded};

// The lists are in lower case, without `-` and `_`.
const LOGOUT: &str = "logout logoff signout signoff abmelden ausloggen deconnexion cerrarsesion uitloggen dologout \
    userlogout mylogout";
const VERBS: &str = "delete destroy remove erase purge wipe untrash unspam approve unapprove reject activate deactivate \
    enable disable unpublish uninstall unsubscribe unfollow unwatch unlike unstar unban unblock unlock revoke revert \
    rollback suspend toggle upvote downvote dismiss impersonate addtocart addtobasket addtowishlist buynow emptycart clearcart \
    emptytrash markread markasread markallread markpatrolled runcron deleteaccount deleteall loeschen supprimer eliminar verwijderen";
/// Verbs that are also the names of ordinary pages, such as a mail folder. They count only with the id of something.
const AMBIGUOUS_VERBS: &str = "del trash spam cancel close reopen lock ban block hide flag vote like star follow watch \
    subscribe publish restore reset clear flush accept decline leave join duplicate clone install restart reboot stop kill \
    complete";
/// The names of further pages about an object. A button with any other name may do something to it.
const VIEWS: &str = "view show open read detail details info preview print edit history log logs comments files download \
    export pdf csv raw amp embed feed rss invoice receipt page all more next prev previous timeline activity revisions reply";
const ACTION_PARAMETERS: &str =
    "action action2 act do mode op operation task cmd command route func method sa";
/// The parameters in which a site without URL rewriting has its path.
const ROUTE_PARAMETERS: &str = "r q page route";
const CARTS: &str = "cart basket wishlist";
const CART_VERBS: &str = "add change update clear empty";
const TOKEN_PARTS: &str = "csrf xsrf nonce requestverificationtoken antiforgery";
const TOKEN_NAMES: &str = "authenticitytoken formkey formtoken formhash sesskey sectok sesc atltoken securitytoken \
    mypostkey xftoken jenkinscrumb requesttoken authenticator";
/// The parameters of a signed URL.
const SIGNATURES: &str = "expires expiry exp signature sig xamzsignature oauthsignature";
const DOWNLOADS: &str = "download downloads downloadfile attachment attachments dl";
/// The extensions of server-side programs. Any other one names a file.
const PROGRAMS: &str = "php asp aspx ashx jsp jspa jsf do action cgi pl cfm";
/// Path segments whose child is a topic.
const TOPICS: &str = "tag tags tagged category topic topics wiki search word define commands special:log";
/// Path segments with documentation or source files anywhere below them.
const LIBRARIES: &str = "docs doc documentation help manual reference blob blame raw src tree";
const MAX_PATTERN_BYTES: usize = 200;

/// Why a URL looks like an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sign {
    /// It ends the session.
    Logout,
    /// Its action parameter or its last path segment is a verb such as `delete`.
    Verb,
    /// It has an anti-forgery token.
    Token,
}

/// Returns `None` for an ordinary page.
pub fn sign(url: &Url) -> Option<Sign> {
    let parts = Parts::of(url);
    let route = parts.route().map(|route| Parts::new(route, url.query()));
    route.and_then(|route| route.sign()).filter(|sign| *sign != Sign::Token).or_else(|| parts.sign())
}

/// Whether a URL names an unambiguous verb and its object. On a public site, weaker signs are mostly titles and topics.
pub fn is_evident(url: &Url) -> bool {
    let parts = Parts::of(url);
    parts.is_evident() || parts.route().is_some_and(|route| Parts::new(route, url.query()).is_evident())
}

/// Whether a URL applies a word of its own to an object, as `/tickets/7/take` and `/tickets/7/?assign=me` do.
pub fn is_command(url: &Url) -> bool {
    let parts = Parts::of(url);
    let is_new_word = |word: &str| is_word(word) && !is_one_of(VIEWS, word);
    if parts.is_file() || parts.is_html() {
        return false;
    }
    if !parts.is_before_id && parts.is_after_id() && is_new_word(parts.name) {
        return true;
    }

    let is_order = |(name, value): &Parameter<'_>| match is_one_of(ACTION_PARAMETERS, name) {
        true => is_new_word(value),
        false => is_new_word(name) && (value.is_empty() || is_one_of("1 true yes on me", value)),
    };
    (parts.is_before_id || parts.has_id_parameter()) && parts.query.iter().any(is_order)
}

/// The URL without anything that may be a token, for output.
pub fn without_tokens(url: &Url) -> String {
    let kept = |(name, value): &Parameter<'_>| {
        let is_token = is_token_name(name)
            || is_random(name)
            || is_random(value)
            || plain(name).contains("token")
            || name == "hash";
        (!is_token).then(|| form_urlencoded::Serializer::new(String::new()).append_pair(name, value).finish())
    };
    let parts = Parts::of(url);
    let mut shown = url[..Position::BeforePath].to_owned();
    let mut previous = "";
    for segment in url.path().split('/').skip(1) {
        shown.push('/');
        shown.push_str(if is_token_name(previous) { "*" } else { segment });
        previous = segment;
    }
    with_query(shown, parts.query.iter().filter_map(kept).collect())
}

/// What the URL has in common with the same action on other objects.
pub fn pattern(url: &Url) -> String {
    let parts = Parts::of(url);
    let general = |text: &str| if is_id(text) || is_random(text) { "*".to_owned() } else { text.to_owned() };
    let path: Vec<String> = url.path().split('/').map(general).collect();
    let mut query = Vec::new();
    for (name, value) in &parts.query {
        if is_one_of(ACTION_PARAMETERS, name) {
            query.push(format!("{name}={}", general(value)));
        } else if is_token_name(name) || is_verb_phrase(name) || name == "token" {
            query.push(format!("{name}=*"));
        }
    }
    let mut pattern = with_query(format!("{}{}", &url[..Position::BeforePath], path.join("/")), query);
    pattern.retain(|c| !c.is_control());
    pattern.truncate(pattern.floor_char_boundary(MAX_PATTERN_BYTES));
    pattern
}

/// What a link on the page with this path has in common with the same link on other pages, whatever its words.
pub fn link_pattern(url: &Url, page_path: &str) -> String {
    let has_id = |text: &str| percent_encoding::percent_decode_str(text).any(|byte| byte.is_ascii_digit());
    // The object may have a name in place of a number.
    let own_name = page_path
        .trim_end_matches('/')
        .rsplit('/')
        .next()
        .filter(|name| !name.is_empty() && !has_id(url.path()));
    let segments = url.path().split('/').map(|it| if has_id(it) || Some(it) == own_name { "*" } else { it });
    let path = Vec::from_iter(segments).join("/");

    let mut query = Vec::new();
    for (name, value) in &Parts::of(url).query {
        let name = if is_random(name) { "*" } else { name };
        query.push(match &**value {
            "" => name.to_owned(),
            _ if is_one_of(ACTION_PARAMETERS, name) && !has_id(value) => format!("{name}={value}"),
            _ => format!("{name}=*"),
        });
    }
    let mut pattern = with_query(format!("{}{path}", &url[..Position::BeforePath]), query);
    pattern.truncate(pattern.floor_char_boundary(MAX_PATTERN_BYTES));
    pattern
}

/// Whether a URL may do more than name something: by a query, or by a word behind an id.
pub fn has_argument(url: &Url) -> bool {
    url.query().is_some() || Parts::of(url).is_after_id()
}

fn with_query(start: String, query: Vec<String>) -> String {
    if query.is_empty() { start } else { format!("{start}?{}", query.join("&")) }
}

type Parameter<'a> = (Cow<'a, str>, Cow<'a, str>);

struct Parts<'a> {
    /// The segments before `name`.
    parents: Vec<&'a str>,
    /// The last segment that is no id, without its extension.
    name: &'a str,
    extension: &'a str,
    is_before_id: bool,
    query: Vec<Parameter<'a>>,
}

impl<'a> Parts<'a> {
    fn of(url: &'a Url) -> Self {
        Self::new(url.path(), url.query())
    }

    fn new(path: &'a str, query: Option<&'a str>) -> Self {
        let mut parents: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
        let mut is_before_id = false;
        while parents.pop_if(|last| is_id(last) || is_random(last) || *last == "id").is_some() {
            is_before_id = true;
        }
        let last = parents.pop().unwrap_or_default().split(';').next().unwrap_or_default();
        let (name, extension) = last.rsplit_once('.').unwrap_or((last, ""));
        // Some forums separate parameters by semicolons.
        let parameters = query.unwrap_or_default().split(';');
        let query = parameters.flat_map(|text| form_urlencoded::parse(text.as_bytes())).collect();
        Self { parents, name, extension, is_before_id, query }
    }

    fn sign(&self) -> Option<Sign> {
        if self.is_logout() {
            Some(Sign::Logout)
        } else if self.has_verb_in_query()
            || self.fills_cart()
            || self.has_verb_in_path()
            || self.has_verb_before_name()
            || self.has_bare_word()
        {
            Some(Sign::Verb)
        } else {
            self.has_token().then_some(Sign::Token)
        }
    }

    fn is_evident(&self) -> bool {
        let is_verb = |text: &str| is_verb_phrase(text) || is_compound(text);
        if self.actions().any(is_verb) || self.fills_cart() {
            return true;
        }
        if self.query.iter().any(|(name, value)| is_id(value) && is_one_of(VERBS, name) && value != "0") {
            return true;
        }

        if !self.is_before_id && !self.is_after_id() && !self.has_id_parameter() {
            return false;
        }
        let is_program = is_one_of(PROGRAMS, self.extension);
        (is_one_of(VERBS, self.name) || is_program && is_verb(self.name)) && !self.is_subject()
    }

    /// As in `/cart/add?id=7`, `/cart.php?action=add&product_id=7` and `/?controller=cart&add=1&id_product=7`.
    fn fills_cart(&self) -> bool {
        let is_cart = |text: &str| words(text).iter().any(|word| is_one_of(CARTS, word));
        let is_verb = |text: &str| words(text).first().is_some_and(|word| is_one_of(CART_VERBS, word));
        let has_object = self.is_before_id || self.query.iter().any(|(_, value)| is_id(value));
        let is_in_cart = is_cart(self.name) || self.query.iter().any(|(_, value)| is_cart(value));
        let is_ordered = self.actions().any(is_verb) || self.has_parameter(CART_VERBS);
        has_object && (self.is_below(CARTS) && is_one_of(CART_VERBS, self.name) || is_in_cart && is_ordered)
    }

    /// As in `/tickets/7/?take`. Such a word selects no other content, so it is an order or a view of the same page.
    fn has_bare_word(&self) -> bool {
        let is_order =
            |(name, value): &Parameter<'_>| value.is_empty() && is_word(name) && !is_one_of(VIEWS, name);
        // The number in `/page/2` is no object.
        self.is_before_id
            && !is_one_of(VIEWS, self.name)
            && self.query.len() == 1
            && self.query.iter().all(is_order)
    }

    fn route(&self) -> Option<&str> {
        for (name, value) in &self.query {
            // One word in `q` is a search.
            let is_path = is_one_of(ROUTE_PARAMETERS, name) && (name != "q" || value.contains('/'));
            if is_path || name == "title" && value.contains(':') {
                return Some(value);
            }
        }
        None
    }

    fn actions(&self) -> impl Iterator<Item = &str> {
        self.query.iter().filter(|(name, _)| is_one_of(ACTION_PARAMETERS, name)).map(|(_, value)| &**value)
    }

    fn has_parameter(&self, names: &str) -> bool {
        self.query.iter().any(|(name, _)| is_one_of(names, name))
    }

    fn is_after_id(&self) -> bool {
        self.parents.last().is_some_and(|parent| is_id(parent))
    }

    fn is_file(&self) -> bool {
        !self.extension.is_empty() && !is_one_of(PROGRAMS, self.extension) && !self.is_html()
    }

    fn is_html(&self) -> bool {
        is_one_of("html htm xhtml", self.extension)
    }

    fn has_id_parameter(&self) -> bool {
        self.query.iter().any(|(name, _)| plain(name).ends_with("id"))
    }

    /// Whether the last segment is a file, or what a page is about.
    fn is_subject(&self) -> bool {
        let has_object =
            self.is_before_id || self.has_id_parameter() || self.is_after_id() && self.extension.is_empty();
        let is_topic = self.parents.last().is_some_and(|parent| is_one_of(TOPICS, parent))
            || self.parents.iter().any(|parent| is_one_of(LIBRARIES, parent));
        self.is_file() || is_topic && !has_object
    }

    fn is_logout(&self) -> bool {
        // MediaWiki's special page, whose namespace is translated.
        let is_special =
            self.name.split_once(':').is_some_and(|(_, name)| is_one_of("userlogout abmelden", name));
        is_special
            || is_one_of(LOGOUT, self.name) && !self.is_subject()
            || self.has_parameter(LOGOUT)
            || self.actions().flat_map(|action| action.split(['/', '.'])).any(|part| is_one_of(LOGOUT, part))
    }

    fn has_verb_in_query(&self) -> bool {
        let is_action = |action: &str| {
            let has_verb =
                words(action).iter().any(|word| is_one_of(VERBS, word) || is_one_of(AMBIGUOUS_VERBS, word));
            has_verb || is_one_of(VERBS, action) || is_compound(action) || is_one_of("put patch", action)
        };
        // `remove_item=7` is one, and `disable_cache=1` is a setting.
        let is_named_action = |(name, value): &Parameter<'_>| {
            let is_setting = is_one_of("0 1 true false yes no on off", value);
            (is_one_of(VERBS, name) || name == "del") && !is_one_of("0 false no", value)
                || is_verb_phrase(name) && !is_setting
        };
        self.actions().any(is_action) || self.query.iter().any(is_named_action)
    }

    fn has_verb_in_path(&self) -> bool {
        let has_object = self.is_before_id || self.has_id_parameter();
        if self.is_subject() || self.is_html() && !has_object && !self.is_after_id() {
            return false;
        }
        // Without an object or a program, `remove-stains` is the title of an article.
        // So it is in the address of a thread, `/t/remove-stains/7`.
        let is_call = has_object && !self.is_below("t") || is_one_of(PROGRAMS, self.extension);
        is_one_of(VERBS, self.name)
            || self.is_below(CARTS) && is_one_of(CART_VERBS, self.name)
            || is_one_of(AMBIGUOUS_VERBS, self.name) && (self.is_after_id() || self.has_parameter("id"))
            || is_one_of(AMBIGUOUS_VERBS, self.name) && self.is_before_id && self.has_way_back()
            || is_call && (is_verb_phrase(self.name) || is_compound(self.name))
    }

    /// Whether a parameter names a page of the site, to which an action would return.
    fn has_way_back(&self) -> bool {
        self.query.iter().any(|(name, value)| value.starts_with('/') && !is_one_of(ROUTE_PARAMETERS, name))
    }

    /// As in `/users/delete/alice`.
    fn has_verb_before_name(&self) -> bool {
        let is_id_like = self.name.contains(|c: char| c.is_ascii_digit());
        let is_about = |parent: &&str| is_one_of(LIBRARIES, parent) || is_one_of(TOPICS, parent);
        (self.is_below(VERBS) || is_id_like && self.is_below("cancel del"))
            && !self.is_html()
            && !self.parents.iter().any(is_about)
    }

    fn is_below(&self, names: &str) -> bool {
        self.parents.last().is_some_and(|parent| is_one_of(names, parent))
    }

    fn has_token(&self) -> bool {
        let is_download = self.is_file()
            || is_one_of(DOWNLOADS, self.name)
            || self.has_parameter(DOWNLOADS)
            || self.actions().any(|action| is_one_of(DOWNLOADS, action));
        // The `nonce` of OpenID Connect belongs to a login.
        if is_download || self.has_parameter("clientid") && self.has_parameter("responsetype") {
            return false;
        }
        let is_signed =
            self.has_parameter(SIGNATURES) || self.parents.iter().any(|parent| is_one_of(DOWNLOADS, parent));
        let is_token = |(name, value): &Parameter<'_>| {
            // Joomla's token is a name, that of Simple Machines a random name and value, and MediaWiki's has this end.
            let has_shape =
                is_hex(name, 32) || is_hex(name, 7) && is_hex(value, 32) || value.ends_with("+\\");
            let is_generic = is_one_of("token auth", name) && is_random(value) && !is_signed;
            // That of phpBB. Elsewhere such a parameter names a commit.
            let is_link_hash =
                name == "hash" && value.len() == 8 && is_hex(value, 8) && self.extension == "php";
            is_token_name(name) && !value.is_empty() || is_link_hash || has_shape || is_generic
        };
        // Magento has its parameters in the path.
        self.query.iter().any(is_token) || self.name == "form_key" || self.parents.contains(&"form_key")
    }
}

fn plain(text: &str) -> String {
    text.chars().filter(|c| !matches!(c, '-' | '_')).map(|c| c.to_ascii_lowercase()).collect()
}

fn is_one_of(list: &str, text: &str) -> bool {
    let text = plain(text);
    list.split(' ').any(|word| word == text)
}

fn is_token_name(name: &str) -> bool {
    // French for an advertisement.
    let letters = plain(name).replace("annonce", "");
    name == "_token"
        || is_one_of(TOKEN_NAMES, name)
        || TOKEN_PARTS.split(' ').any(|part| letters.contains(part))
}

/// Splits at punctuation and before capitals.
fn words(text: &str) -> Vec<String> {
    let mut spaced = String::new();
    for c in text.chars() {
        if c.is_ascii_uppercase() && spaced.ends_with(|last: char| last.is_ascii_lowercase()) {
            spaced.push(' ');
        }
        spaced.push(if c.is_ascii_alphanumeric() { c } else { ' ' });
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

/// One or two words, which is too short for a title.
fn is_word(text: &str) -> bool {
    !text.contains(|c: char| c.is_ascii_digit() || c == '%') && (1..=2).contains(&words(text).len())
}

/// A verb with at most one more word, such as `delete_post` or `userDelete`.
fn is_verb_phrase(text: &str) -> bool {
    let words = words(text);
    is_one_of(VERBS, text) || words.len() <= 2 && words.iter().any(|word| is_one_of(VERBS, word))
}

/// A verb and its object in one word, such as `deletecomment`, but not `deleted`.
fn is_compound(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let mut objects =
        ["delete", "remove", "approve", "unapprove"].into_iter().filter_map(|verb| text.strip_prefix(verb));
    objects.any(|object| {
        object.len() > 2 && !object.starts_with('d') && object.bytes().all(|it| it.is_ascii_lowercase())
    })
}

fn is_hex(text: &str, min_length: usize) -> bool {
    text.len() >= min_length && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_id(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) || is_hex(&plain(text), 16)
}

/// Hexadecimal or Base64 text of some length.
fn is_random(text: &str) -> bool {
    let has = |class: fn(&u8) -> bool| text.as_bytes().iter().any(class);
    let is_base64 = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_+/=".contains(&byte));
    is_hex(&plain(text), 10) && has(u8::is_ascii_alphabetic)
        || text.len() >= 16 && is_base64 && has(u8::is_ascii_uppercase) && has(u8::is_ascii_digit)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(path: &str) -> Url {
        Url::parse(&format!("http://a.test{path}")).unwrap()
    }

    #[test]
    fn actions_are_told_from_pages_about_them() {
        let logouts = "/logout /u/Sign_Out/ /log-off.aspx?x=1 /wp-login.php?action=logout&n=1 /?logout
            /?route=account/logout /logout.html /logout;jsessionid=1 /wiki/Special:UserLogout /?mylogout=
            /index.php?title=Special%3AUserLogout /?q=user/logout";
        let verbs = "/post.php?action=trash /c.php?action=deletecomment /?task=article.unpublish /?do=DELETE
            /posts/7/delete /posts/delete/7 /tags/delete/7 /docs/7/delete /posts/7/trash /vote?id=7 /delete_post.php
            /userDelete?user_id=3 /?add-to-cart=7 /cart?remove_item=af /p/7?_method=PUT /account/delete-account
            /index.php?topic=1;sa=lock /?action=%64elete /a.pdf?action=delete /cart/delete/id/4/
            /users/delete/alice /files/delete/a.pdf /orders/cancel/ORD-1 /?r=post/delete&id=1 /?q=node/1/delete
            /?page=delete&id=7 /?del=7 /cart/add?id=1 /cart/clear /todo/3/complete
            /alerts/cancel/4/?next=/accounts/ /topics/watch/9?return_to=%2Fforum /tickets/7/?take /t/7?mark_done";
        let tokens = "/a?_wpnonce=1 /a?csrfKey=1 /a.php?sesskey=x /a?authenticity_token=x /a?_token=x
            /?0123456789abcdef0123456789abcdef=1 /w?token=1f%2B%5C /run?token=Zk3_9aQpLm2XvB7nRt5w /add/form_key/x/
            /viewforum.php?hash=1a2b3c4d&mark=topics";
        let pages = "/ /help/how-to-logout /logout/faq /search?q=logout /blogout /src/main/logout.c /blob/main/logout.php
            /2025/how-to-delete-a-branch/ /2025/05/remove-stains/ /tag/spam-filters/ /tag/delete /wiki/Delete
            /search?q=delete /docs/api/delete /sql/delete.html /mail/trash /watch?v=1 /icons/delete.png /block/7
            /report.pdf?token=9f8e7d6c5b4a /get?token=9f8e7d6c5b4a&expires=99 /?action=download&_wpnonce=1
            /?annonce=7 /?action=edit /?mode=deleted /?status=trash /?disable_cache=1 /list?page_token=9f8e7d6c5b4a
            /t/delete-user/12 /wiki/Special:Log/delete /commands/destroy /tag/delete/feed /cart /?title=Delete
            /posts/7?print /blog/page/2/?et_blog /index.php?about /list/7?q=&sort= /showthread.php?7-a-title
            /a.pdf?page=2&token=9f8e7d6c5b4a /authorize?client_id=a&response_type=code&nonce=1 /commit?id=0123456789abcdef0123456789abcdef";
        for (paths, expected) in [
            (logouts, Some(Sign::Logout)),
            (verbs, Some(Sign::Verb)),
            (tokens, Some(Sign::Token)),
            (pages, None),
        ] {
            let wrong: Vec<_> =
                paths.split_whitespace().filter(|path| sign(&url(path)) != expected).collect();
            assert!(wrong.is_empty(), "not {expected:?}: {wrong:?}");
        }
    }

    fn assert_tells(is_action: fn(&Url) -> bool, actions: &str, pages: &str) {
        for (paths, expected) in [(actions, true), (pages, false)] {
            let wrong =
                Vec::from_iter(paths.split_whitespace().filter(|path| is_action(&url(path)) != expected));
            assert!(wrong.is_empty(), "not {expected}: {wrong:?}");
        }
    }

    #[test]
    fn only_a_plain_verb_with_its_object_is_evident() {
        assert_tells(
            is_evident,
            "/tickets/7/delete /tickets/delete/7 /delete_post.php?id=7 /index.php?action=delete&page=Home
            /?delete=7 /?add-to-cart=7 /?r=post/delete&id=1 /orders/7/approve/
            /index.php?main_page=index&cPath=1&action=buy_now&products_id=7 /cart/add?id=7 /basket/add/7
            /cart.php?action=add&product_id=7 /index.php?controller=cart&add=1&id_product=7
            /index.php?route=checkout/cart/add&product_id=7 /shopping_cart.php?action=update_product&pid=7",
            "/logout /api/delete /p/7/lock /video/7/watch /products/remove-stains/7 /questions/7/delete-a-branch
            /tag/delete /docs/2/delete.html /list?_wpnonce=1 /?action=edit /?disable=0 /?mode=deleted /t/7/?take
            /cart /cart?page=2 /docs/cart/add /search?q=basket&page=2 /p/wicker-basket/7 /blog/buy-now-pay-later/7",
        );
    }

    #[test]
    fn a_command_has_an_object_and_a_word_that_names_no_view() {
        assert_tells(
            is_command,
            "/tickets/7/take /tickets/7/mark-done/ /tickets/7/?take=1 /tickets/7?assign=me /t.php?id=7&do=claim",
            "/tickets/7 /tickets/new /tickets/7/edit /orders/7/invoice /p/7/oak-desk-large /p/7/report.pdf /?page=1
            /tickets/7?page=1 /tickets/7?tab=files /t.php?id=7 /t.php?id=7&action=view /users/7/tickets/9",
        );
    }

    #[test]
    fn output_has_no_token() {
        let url = url("/7/post.php?post=7&action=trash&_wpnonce=1234");
        assert_eq!(without_tokens(&url), "http://a.test/7/post.php?post=7&action=trash");
        assert_eq!(pattern(&url), "http://a.test/*/post.php?action=trash&_wpnonce=*");
    }
}
