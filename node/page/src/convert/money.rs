//! Amounts of money and their currencies, where no rule states a locale.

use std::sync::LazyLock;

use rustc_hash::FxHashMap;

use super::{Locale, cldr, number, to_ascii};

/// Symbols that are money wherever they stand beside a number, each with the currencies that use it.
const SYMBOLS: &str = "€=EUR £=GBP ¥=JPY,CNY ￥=JPY,CNY ₹=INR ₽=RUB ₩=KRW ₪=ILS ₫=VND ₺=TRY ₴=UAH ₸=KZT ₱=PHP ₦=NGN ฿=THB ৳=BDT ₼=AZN ₾=GEL ֏=AMD \
                       US$=USD A$=AUD AU$=AUD C$=CAD CA$=CAD NZ$=NZD HK$=HKD S$=SGD NT$=TWD MX$=MXN R$=BRL zł=PLN Kč=CZK Ft=HUF lei=RON \
                       Lei=RON лв=BGN грн=UAH тг=KZT руб=RUB,BYN р=RUB,BYN kr=DKK,ISK,NOK,SEK Kr=DKK,ISK,NOK,SEK kn=HRK Kn=HRK Fr=CHF,XAF,XOF Rs=INR,LKR,MUR,NPR,PKR Rp=IDR RM=MYR TL=TRY đ=VND 円=JPY 元=CNY,HKD,TWD 원=KRW \
                       บาท=THB Euro=EUR euro=EUR euros=EUR ر.س=SAR د.إ=AED د.ك=KWD د.ب=BHD د.ت=TND ر.ع=OMR د.أ=JOD د.ا=JOD د.ل=LYD د.ع=IQD \
                       ر.ق=QAR ج.م=EGP د.م=MAD د.ج=DZD جنيه=EGP,SDG ريال=IRR,OMR,QAR,SAR,YER تومان=IRR,IRT DT=TND LE=EGP KD=KWD BD=BHD \
                       $=ARS,AUD,BRL,BSD,CAD,CLP,COP,DOP,FJD,HKD,JMD,MOP,MXN,NAD,NZD,SGD,TTD,TWD,USD,UYU,XCD";
/// ISO codes that are also words or units.
const WORDS: [&str; 12] =
    ["ALL", "AMD", "BAM", "BOB", "CUP", "GEL", "MAD", "PEN", "SOS", "TOP", "TRY", "USN"];

/// What a text beside a number says about money.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Currency {
    /// Its ISO 4217 code, unless several currencies have this symbol.
    pub code: Option<String>,
    /// Whether it cannot be anything else, as `R` and `ALL` can.
    pub is_certain: bool,
    /// All that it may stand for. Empty if that is unknown.
    codes: &'static str,
}

impl Currency {
    /// That of `20,-`.
    pub(crate) const UNNAMED: Self = Self { code: None, is_certain: true, codes: "" };

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.trim_matches('.');
        static CODES: LazyLock<FxHashMap<&str, &str>> =
            LazyLock::new(|| SYMBOLS.split(' ').filter_map(|entry| entry.split_once('=')).collect());
        if let Some(&codes) = CODES.get(text) {
            return Some(Self {
                code: (codes.len() == 3).then(|| codes.to_owned()),
                is_certain: true,
                codes,
            });
        }
        let is_code = text.len() == 3 && text.bytes().all(|byte| byte.is_ascii_uppercase());
        let is_certain = is_code && !WORDS.contains(&text);
        cldr::is_currency(text).then(|| Self {
            code: is_code.then(|| text.to_owned()),
            is_certain,
            codes: "",
        })
    }

    pub(crate) fn may_be(&self, code: &str) -> bool {
        self.codes.is_empty() || self.codes.split(',').any(|own| own == code)
    }
}

/// The ISO 4217 code for a declared currency.
pub(crate) fn currency_code(text: &str) -> Option<String> {
    let text = text.trim();
    Currency::parse(text).or_else(|| Currency::parse(&text.to_ascii_uppercase()))?.code
}

/// Whether a currency has three decimal places.
pub(crate) fn has_mils(code: &str) -> bool {
    ["BHD", "IQD", "JOD", "KWD", "LYD", "OMR", "TND"].contains(&code)
}

/// The one amount in a text. Three digits after a single separator are thousands, unless the currency `has_mils`.
pub(crate) fn amount(text: &str, has_mils: bool) -> Option<f64> {
    let text = to_ascii(&text[..text.floor_char_boundary(64)]);
    static LOCALES: LazyLock<[Option<Locale>; 2]> =
        LazyLock::new(|| ["en", "de"].map(|it| Locale::parse(it).ok()));
    let has_decimal_comma = text.contains(',') == has_mils;
    let decided = || number::parse(&text, LOCALES[usize::from(has_decimal_comma)]);
    number::parse(&text, None)
        .or_else(|cause| if cause == number::AMBIGUOUS { decided() } else { Err(cause) })
        .ok()?
        .as_f64()
}
